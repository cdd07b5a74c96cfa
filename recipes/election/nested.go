package election

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
)

// values returns ctx with the leadership and its term.
func (l *Leadership[T]) values(ctx context.Context) context.Context {
	ctx = fence.NewContext(ctx, l.Name(), l.Term())
	return leasedkey.WithLeadership(ctx, l.claim, l.Name())
}

// waitsForItself reports whether ctx ends with a leadership of this election, and so before a campaign with it can lead.
func (e *Election[T]) waitsForItself(ctx context.Context) bool {
	return leasedkey.Leads(ctx, e.client, e.name)
}
