package retention

import (
	"context"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// sharedBacklog is a topic's backlog, for all of a client's redrives to one group.
type sharedBacklog struct {
	begun atomic.Int64 // counts the updates

	turn     chan struct{} // a lock whose waiters can give up; it protects what follows
	backlog  store.Backlog
	updated  int64 // the number of the last update, or zero if that has failed
	redrives store.Redrives
}

func newSharedBacklog() *sharedBacklog { return &sharedBacklog{turn: make(chan struct{}, 1)} }

// measurement is a topic's backlog at one time; see the methods of store.Backlog.
type measurement struct {
	behind   store.Segment
	empty    bool
	laggard  store.Laggard // zero if behind is only an upper bound
	margin   int64         // in copies
	redrives store.Redrives
}

// measure returns an upper bound of the topic's backlog that fits, or else the exact size. Concurrent calls share an update
// that has begun after all of them.
func measure(ctx context.Context, h *store.Handle, group store.GroupKeys, fits func(measurement) bool) (measurement, error) {
	b, release := shared.NewRef(h.Client, group.Name, shared.Config[sharedBacklog]{New: newSharedBacklog}).Hold()
	defer release()
	earlier := b.begun.Load()
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return measurement{}, retry.GaveUp(ctx, h.Client)
	}
	if b.updated <= earlier {
		if err := b.update(ctx, h.Last(), group); err != nil {
			return measurement{}, err
		}
	}
	for {
		m := b.measurement()
		if fits(m) || b.backlog.Exact() {
			return m, nil
		}
		if err := b.backlog.Narrow(ctx); err != nil {
			return measurement{}, err
		}
	}
}

func (b *sharedBacklog) update(ctx context.Context, t *store.Topic, group store.GroupKeys) error {
	number := b.begun.Add(1)
	b.updated = 0 // a failure may leave the backlog incomplete
	redrives, err := b.backlog.Update(ctx, t, group)
	if err != nil {
		return err
	}
	b.updated = number
	b.redrives = redrives
	return nil
}

func (b *sharedBacklog) measurement() measurement {
	laggard, _ := b.backlog.Laggard()
	return measurement{
		behind:   b.backlog.Behind(),
		empty:    b.backlog.Empty(),
		laggard:  laggard,
		margin:   b.backlog.CopiesBesideOthers(),
		redrives: b.redrives,
	}
}
