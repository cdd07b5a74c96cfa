package leasedkey

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Wait is what a claim waits for: the next event of a key, or of a range, after the revision of the last view.
type Wait struct {
	Key     string
	Options []client.WatchOption
	// Ends reports whether an event ends the wait. If it is nil, every event does.
	Ends func(client.Event) bool
	// EndsBatch, if set, replaces Ends. It gets all events that arrive together, which are those of whole revisions.
	EndsBatch func([]client.Event) bool
	// After, if not zero, is an earlier revision than the view's, after which the events of Key begin.
	After client.Revision
	// OrKey, if set, is another key, of which every event ends the wait.
	OrKey string
	// First says that the claim has one key, in the same queue as Key, and only needs that key to be the oldest. A
	// Latchkey server names the oldest key in the event, which saves a read.
	First bool
	// Timeout, if not zero, ends the wait without an event.
	Timeout time.Duration
	// Obstacle, if set, returns a clause for the error of a timeout, such as: the lock is held by "a".
	Obstacle func() string
}

// Deletion returns the wait for the deletion of a key.
func Deletion(key string) *Wait {
	return &Wait{Key: key, Options: []client.WatchOption{client.WithoutPuts()}}
}

// Rule is a recipe's decision which key a claim has to wait for.
type Rule interface {
	// Reads returns the operations that make a view. They are executed with the creation of the keys (token is zero then,
	// and the results include the claim's own keys), and after each wait with the check that the keys still exist.
	Reads(token client.Revision) []client.Op
	// Blocker returns what to wait for before the next view, or nil if the claim is granted. It may read more at the
	// view's revision, and rewrite the claim's keys. After ErrStale or a transient error, it is called again
	// with a new view. ctx ends with the claim and with the acquiring call.
	Blocker(ctx context.Context, v View) (*Wait, error)
}

// Readable returns a condition that always holds, but needs the permission to read a key. A write needs one for each key
// that it reads outside the prefixes of its other keys. etcd before 3.7 checks the permission for a read only on the member
// that serves the client, so the other members would apply a write that it denies. All members check a condition.
func Readable(key string) client.Compare { return client.Version(key).Greater(-1) }

// Join creates the claim's keys and waits until the rule grants the claim. readable has the conditions of [Readable] that
// the rule's reads need.
func Join(ctx context.Context, c *Claim, r Rule, readable ...client.Compare) error {
	view, created, err := c.Create(ctx, Entry{If: readable, Then: r.Reads(0)})
	if err != nil {
		return err
	}
	if !created {
		return Await(ctx, c, r, nil)
	}
	return Await(ctx, c, r, &view)
}

// TryJoin is Join for a caller that does not wait. If the rule names a key to wait for, TryJoin returns it, and the
// caller must fail so that Claim.Run deletes the claim's keys.
func TryJoin(ctx context.Context, c *Claim, r Rule, readable ...client.Compare) (blocker string, err error) {
	once := &noWait{Rule: r}
	err = Join(ctx, c, once, readable...)
	return once.blocker, err
}

// noWait is a rule that records its blocker instead of waiting for it.
type noWait struct {
	Rule
	blocker string
}

func (r *noWait) Blocker(ctx context.Context, v View) (*Wait, error) {
	w, err := r.Rule.Blocker(ctx, v)
	if w != nil {
		r.blocker = w.Key
	}
	return nil, err
}

// Await waits until the rule grants the claim. It begins with view, or reads one if that is nil, and reads again after a
// transient error. When it returns nil, the keys existed, with the session's lease, at a revision at which nothing
// blocked them.
func Await(ctx context.Context, c *Claim, r Rule, view *View) error {
	return c.Explain(retry.Loop(ctx, nil, func() error {
		first := view
		view = nil
		return await(ctx, c, r, first)
	}))
}

func await(ctx context.Context, c *Claim, r Rule, view *View) error {
	for seen := client.Revision(0); ; {
		if view == nil {
			v, err := c.Confirm(ctx, seen, r.Reads(c.Token()))
			if err != nil {
				return err
			}
			view = &v
		}
		c.queued.Store(true)
		w, err := r.Blocker(ctx, *view)
		switch {
		case errors.Is(err, ErrStale):
		case err != nil:
			return err
		case w == nil:
			return nil
		default:
			caller.Waits(ctx)
			var successor client.Revision
			seen, successor, err = watchUntil(ctx, c, w, view.Revision)
			if err != nil {
				return err
			}
			// The event proves what Confirm would read, unless this process was paused since, which its session shows.
			if w.First && successor == c.Token() && c.Session().State() == client.Active {
				return nil
			}
		}
		view = nil
	}
}

// Watch returns nil after an event later than rev that ends the wait, and otherwise the error of the watch.
func Watch(ctx context.Context, c *Claim, w *Wait, rev client.Revision) error {
	_, _, err := watchUntil(ctx, c, w, rev)
	return err
}

// watchUntil is Watch. It also returns the revision of the event, and the token of the successor that it names, or zero.
func watchUntil(ctx context.Context, c *Claim, w *Wait, rev client.Revision) (seen, successor client.Revision, err error) {
	c.queued.Store(true)
	c.lastWait.Store(w)
	if w.OrKey == "" {
		return watchKey(ctx, c, w, rev)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first sync.Once
	watch := func(w *Wait) {
		at, next, failure := watchKey(ctx, c, w, rev)
		first.Do(func() { seen, successor, err = at, next, failure })
		cancel()
	}
	var other sync.WaitGroup
	other.Go(func() { watch(&Wait{Key: w.OrKey}) })
	watch(w)
	other.Wait()
	return seen, successor, err
}

// watchKey is watchUntil without OrKey.
func watchKey(ctx context.Context, c *Claim, w *Wait, rev client.Revision) (seen, successor client.Revision, err error) {
	watching := ctx
	if w.Timeout > 0 {
		var cancel context.CancelFunc
		watching, cancel = context.WithTimeout(ctx, w.Timeout)
		defer cancel()
	}
	opts := append([]client.WatchOption{client.FromRevision(cmp.Or(w.After, rev) + 1)}, w.Options...)
	for b, err := range c.Client().WatchBatches(watching, w.Key, opts...) {
		switch {
		case err != nil && watching.Err() != nil && ctx.Err() == nil:
			return 0, 0, nil
		case err != nil:
			return 0, 0, err
		}
		if at := w.endIn(b.Events); at != 0 {
			return max(at, rev), b.Successor, nil
		}
	}
	return 0, 0, nil
}

// endIn returns the revision at which the events end the wait, or zero.
func (w *Wait) endIn(events []client.Event) client.Revision {
	if w.EndsBatch != nil {
		if len(events) > 0 && w.EndsBatch(events) {
			return events[len(events)-1].KV.ModRevision
		}
		return 0
	}
	for _, ev := range events {
		if w.Ends == nil || w.Ends(ev) {
			return ev.KV.ModRevision
		}
	}
	return 0
}
