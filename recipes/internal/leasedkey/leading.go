package leasedkey

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
)

// leadingKey is the context key of a leadership: its client, with the election's name added to the namespace.
type leadingKey client.Client

// leading is a context that carries a leadership.
type leading struct {
	context.Context
	key  leadingKey
	life context.Context // the leadership's
}

func (c *leading) Value(key any) any {
	if key == c.key {
		return c
	}
	return c.Context.Value(key)
}

// WithLeadership returns ctx with the claim that leads the named election. ctx must end before the claim is released.
func WithLeadership(ctx context.Context, c *Claim, name string) context.Context {
	return &leading{Context: ctx, key: leadingKey(*c.Client().Namespace(name)), life: c.Context()}
}

// Leads reports whether ctx ends with a leadership of the named election, and so before a wait in its queue can succeed.
// A lock of that name has the same queue.
func Leads(ctx context.Context, c *client.Client, name string) bool {
	l, ok := ctx.Value(leadingKey(*c.Namespace(name))).(*leading)
	return ok && l.life.Err() == nil && holder.EndsWith(ctx, l)
}
