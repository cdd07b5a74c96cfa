package election

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
)

// leadingKey is the context key of a leadership: its client, with the election's name added to the namespace.
type leadingKey client.Client

func (e *Election[T]) leadingKey() leadingKey { return leadingKey(*e.client.Namespace(e.name)) }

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

// values returns ctx with the leadership and its term.
func (l *Leadership[T]) values(ctx context.Context) context.Context {
	ctx = fence.NewContext(ctx, l.Name(), l.Term())
	return &leading{Context: ctx, key: l.election.leadingKey(), life: l.claim.Context()}
}

// waitsForItself reports whether ctx ends with a leadership of this election, and so before a campaign with it can lead.
func (e *Election[T]) waitsForItself(ctx context.Context) bool {
	c, ok := ctx.Value(e.leadingKey()).(*leading)
	return ok && c.life.Err() == nil && holder.EndsWith(ctx, c)
}
