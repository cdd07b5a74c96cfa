package client

import (
	"context"
	"errors"
	"sync"
)

// watchPosition is how far a loop over a watch has come.
type watchPosition struct {
	epoch uint64
	from  Revision // of the next batch; zero if the client had never reached its cluster
	rest  []Event  // of the last batch, not yet yielded
}

// watcher runs the loops over one watch. Each loop advances its own copy of the position, and saves it before each yield.
// So a later loop continues there, and concurrent loops each get every change.
type watcher struct {
	client *Client
	key    string
	req    watchRequest
	start  *watchStart // nil with FromRevision, where every loop starts at that revision

	mu    sync.Mutex // protects saved
	saved watchPosition
}

func (c *Client) newWatcher(ctx context.Context, key string, req watchRequest) *watcher {
	w := &watcher{client: c, key: key, req: req}
	if req.from == 0 {
		wait := c.BeginWait(ctx) // if the start uses up the time, the loop's error needs the confirmation
		w.start = c.startWatch(ctx, req)
		_ = wait.End(nil)
		w.saved = watchPosition{epoch: w.start.epoch, from: w.start.from}
	}
	return w
}

func (w *watcher) position() watchPosition {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.saved
}

func (w *watcher) save(at watchPosition) {
	if w.start == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.saved = at
}

// batches is one loop over the batches. It returns why the watch has ended, or nil when yield has returned false.
func (w *watcher) batches(ctx context.Context, yield func(WatchBatch) bool) error {
	at := w.position()
	return w.follow(ctx, at, func(b WatchBatch) bool {
		at.from = b.Revision + 1
		w.save(at)
		return yield(b)
	})
}

// events is like batches, but yields the events that keep returns of each batch.
func (w *watcher) events(ctx context.Context, keep func([]Event) []Event, yield func(Event) bool) error {
	at := w.position()
	yieldRest := func() bool {
		for _, ev := range at.rest {
			at.rest = at.rest[1:]
			w.save(at)
			if !yield(ev) {
				return false
			}
		}
		return true
	}
	if ctx.Err() == nil && !yieldRest() {
		return nil
	}
	return w.follow(ctx, at, func(b WatchBatch) bool {
		at.from = b.Revision + 1
		at.rest = keep(b.Events)
		return yieldRest()
	})
}

// follow yields the batches after a position.
func (w *watcher) follow(ctx context.Context, at watchPosition, yield func(WatchBatch) bool) (err error) {
	c := w.client
	wait := c.BeginWait(ctx)
	defer func() { err = wait.End(err) }()
	if w.start == nil {
		return w.withKey(c.watch(ctx, w.req, yield))
	}
	err = w.start.watch(ctx, w.req, at, yield)
	if errors.Is(err, ErrCompacted) || errors.Is(err, ErrClusterChanged) {
		// The error reports the gap. The read that the caller makes next is no older than this position.
		w.save(watchPosition{epoch: c.Epoch(), from: c.Seen() + 1})
	}
	return w.withKey(err)
}

// withKey adds the watched key to ErrPermissionDenied.
func (w *watcher) withKey(err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok || !errors.Is(e.Kind, ErrPermissionDenied) {
		return err
	}
	denied := *e // other watches may have ended with the same value
	denied.Key = w.client.Prefix() + w.key
	return &denied
}
