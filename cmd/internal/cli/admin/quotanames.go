package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// noteNameAsPrefix says so if a prefix that covers no key is the name of a queue or topic in the client's namespace.
// It reports no error: most prefixes are no such name, and the quota is set in any case.
func (a *app) noteNameAsPrefix(ctx context.Context, cl *client.Client, prefix string) {
	name := strings.TrimSuffix(prefix, "/")
	note := func(kind, relative string) {
		use := fmt.Sprintf("%q", cl.Prefix()+relative)
		if cl.Prefix() != "" {
			use += fmt.Sprintf(" (%q in this namespace)", relative)
		}
		a.Notef("prefix %q covers no key; to limit %s %q, use the prefix %s", cl.Prefix()+prefix, kind, name, use)
	}
	if _, err := queue.Open[[]byte](ctx, cl, name, queue.MustExist()); err == nil {
		note("queue", layout.QueuePrefix(name))
	}
	if _, _, err := pubsub.Inspect(ctx, cl, name); err == nil {
		note("topic", layout.TopicPrefix(name))
	}
}
