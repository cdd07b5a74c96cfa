package discovery

import (
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

var reporter = &report.Recipe{Name: hooks.Discovery, Attribute: "service", Lost: "registration was lost", Restored: "registration is restored"}

// observe passes the trouble of a watch of the service to the hooks and the log of c too.
func (o *watchOptions) observe(c *client.Client, service string) {
	o.trouble = append(o.trouble, func(err error) { reporter.For(c, service).Trouble("service discovery error", err) })
}

// subject reports the events of a registration.
func (r *Registration[M]) subject() report.Subject {
	return reporter.For(r.client, r.service).With("key", r.Key())
}
