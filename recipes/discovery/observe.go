package discovery

import (
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

var reporter = &report.Recipe{Name: hooks.Discovery}

// observe passes the trouble of a watch of the service to the hooks of c too.
func (o *watchOptions) observe(c *client.Client, service string) {
	if c.Hooks().Trouble != nil {
		o.trouble = append(o.trouble, func(err error) { reporter.Trouble(c, service, err) })
	}
}
