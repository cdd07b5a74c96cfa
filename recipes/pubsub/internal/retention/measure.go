package retention

import (
	"context"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// sharedBacklog is a group's backlog, for all redrives of a client.
type sharedBacklog struct {
	begun atomic.Int64 // counts the measurements

	turn    chan struct{} // a lock whose waiters can give up; it protects what follows
	backlog store.Backlog
	last    measurement
}

func newSharedBacklog() *sharedBacklog { return &sharedBacklog{turn: make(chan struct{}, 1)} }

// measurement is a group's backlog at one time; see the methods of store.Backlog.
type measurement struct {
	number    int64 // in sharedBacklog.begun
	behind    store.Segment
	unhandled bool
	exact     bool
	margin    int64 // in copies
	group     *store.GroupState
}

// measure reads a group's backlog. Without exact, the size may be an upper bound. Concurrent calls share a measurement that
// has begun after all of them.
func measure(ctx context.Context, h *store.Handle, group string, exact bool) (measurement, error) {
	keys := h.Keys.Group(group)
	b, release := shared.NewRef(h.Client, keys.Name, shared.Config[sharedBacklog]{New: newSharedBacklog}).Hold()
	defer release()
	earlier := b.begun.Load()
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return measurement{}, retry.GaveUp(ctx, h.Client)
	}
	if b.last.number > earlier && (b.last.exact || !exact) {
		return b.last, nil
	}
	number := b.begun.Add(1)
	state, err := b.backlog.Update(ctx, h.Last(), keys, exact)
	if err != nil {
		return measurement{}, err
	}
	behind, unhandled := b.backlog.Behind(int64(h.RecordOverhead()))
	b.last = measurement{
		number:    number,
		behind:    behind,
		unhandled: unhandled,
		exact:     b.backlog.Exact(),
		margin:    b.backlog.CopiesBesideOthers(),
		group:     state,
	}
	return b.last, nil
}
