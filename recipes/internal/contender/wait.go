package contender

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// View is what a claim knows of its rivals at one revision.
type View struct {
	Token    client.Revision // the claim's
	Revision client.Revision
	Results  []client.OpResult // of the rule's Reads, or of the entry's operations
}

// Wait is what a claim waits for: the next event of a key, or of a range, after
// the revision of the view that it was named by.
type Wait struct {
	Key     string
	Options []client.WatchOption
	// Ends says whether an event ends the wait. Nil: every one does.
	Ends func(client.Event) bool
	// First says that the claim has one key, in the same line as Key, and wants
	// nothing but to be the first there. A server may tell that with the event.
	First bool
	// Timeout, if not zero, ends the wait without an event.
	Timeout time.Duration
}

// End is the wait for the deletion of a key.
func End(key string) *Wait {
	return &Wait{Key: key, Options: []client.WatchOption{client.WithoutPuts()}}
}

// ErrAgain is what a rule returns to be asked again, with another view.
var ErrAgain = errors.New("look again")

// Rule is a recipe's decision whom a claim has to wait for.
type Rule interface {
	// Reads are executed together with the creation of the keys (token is zero
	// then, and what they find has the claim's own keys in it), and after each
	// wait together with the proof that the keys still exist. They see the store
	// at one revision.
	Reads(token client.Revision) []client.Op
	// Blocker judges what they found: nil, and the claim has what it wants, or
	// what to wait for before it is judged again. It may read more at the view's
	// revision, and rewrite the claim's keys. If it returns ErrAgain or a
	// transient error, it is asked again with another view.
	// ctx ends when the claim or its caller does.
	Blocker(ctx context.Context, v View) (*Wait, error)
}

// Queue creates the keys and waits until the rule names nobody to wait for.
func (c *Claim) Queue(ctx context.Context, r Rule) error {
	view, created, err := c.Create(ctx, Entry{Then: r.Reads(0)})
	if err != nil {
		return err
	}
	if !created {
		return c.Await(ctx, r, nil)
	}
	return c.Await(ctx, r, &view)
}

// Attempt is Queue for a caller that does not wait: if the rule names a key to wait
// for, it returns that, and the caller must fail so that Run removes the keys.
func (c *Claim) Attempt(ctx context.Context, r Rule) (blocker string, err error) {
	once := &noWait{Rule: r}
	err = c.Queue(ctx, once)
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

// Await waits until the rule names nobody to wait for, beginning with view, or,
// if that is nil, with a new one. When it returns nil, the keys existed, with the
// session's lease, at a revision at which there was nobody to wait for. After a
// transient error it reads again.
func (c *Claim) Await(ctx context.Context, r Rule, view *View) error {
	return c.orEnded(retry.Loop(ctx, nil, func() error {
		first := view
		view = nil
		return c.await(ctx, r, first)
	}))
}

func (c *Claim) await(ctx context.Context, r Rule, view *View) error {
	for seen := client.Revision(0); ; {
		if view == nil {
			v, err := c.confirm(ctx, seen, r.Reads(c.Token()))
			if err != nil {
				return err
			}
			view = &v
		}
		w, err := r.Blocker(ctx, *view)
		switch {
		case errors.Is(err, ErrAgain):
		case err != nil:
			return err
		case w == nil:
			return nil
		default:
			var successor client.Revision
			if seen, successor, err = c.watchUntil(ctx, w, view.Revision); err != nil {
				return err
			}
			// That is the very proof that confirm would ask for. But an event may have
			// waited for a process that stood still, which its session shows.
			if w.First && successor == c.Token() && c.spec.Session.State() == client.Active {
				return nil
			}
		}
		view = nil
	}
}

// Watch returns nil when there was an event after rev that ends the wait, and
// otherwise the error of the watch.
func (c *Claim) Watch(ctx context.Context, w *Wait, rev client.Revision) error {
	_, _, err := c.watchUntil(ctx, w, rev)
	return err
}

// watchUntil is Watch, and returns the revision of the event and the successor
// that came with it; 0 if there is none.
func (c *Claim) watchUntil(ctx context.Context, w *Wait, rev client.Revision) (seen, successor client.Revision, err error) {
	watching := ctx
	if w.Timeout > 0 {
		var cancel context.CancelFunc
		watching, cancel = context.WithTimeout(ctx, w.Timeout)
		defer cancel()
	}
	opts := append([]client.WatchOption{client.FromRevision(rev + 1)}, w.Options...)
	for b, err := range c.spec.Client.WatchBatches(watching, w.Key, opts...) {
		switch {
		case err != nil && watching.Err() != nil && ctx.Err() == nil:
			return 0, 0, nil
		case err != nil:
			return 0, 0, err
		}
		for _, ev := range b.Events {
			if w.Ends == nil || w.Ends(ev) {
				return ev.KV.ModRevision, b.Successor, nil
			}
		}
	}
	return 0, 0, nil
}

// confirm proves in one step that the keys are still ours, the same ones and
// with our lease, and executes the reads. If they are not, the claim is lost.
//
// If seen is not zero, it is the revision of an event that
// came after the keys were created, and any later state of the store will do:
// the claim's call was under way then, so it may take effect there as well as
// now. That what was older than the keys is gone, and that the keys exist, is as
// true now as it was then, or else the keys were deleted since, which could have
// come a moment after any other answer too. So a member may answer from its own
// state, without a round to the leader and its followers: the one that has sent
// the event has applied it.
func (c *Claim) confirm(ctx context.Context, seen client.Revision, reads []client.Op) (View, error) {
	conditions := c.Guard()
	var gets []client.Op
	for _, k := range c.spec.Keys {
		conditions = append(conditions, client.Lease(k.Name).Equal(c.spec.Session.ID()))
		gets = append(gets, client.OpGet(k.Name))
	}
	for {
		txn := c.spec.Client.Txn().If(conditions...).Then(reads...).Else(gets...)
		if seen > 0 {
			txn.Serializable()
		}
		res, err := txn.Commit(ctx)
		switch {
		case err != nil:
			return View{}, err
		case res.Revision < seen: // of another member, which lags
			seen = 0
		case res.Succeeded:
			return View{Token: c.Token(), Revision: res.Revision, Results: res.Results}, nil
		default:
			c.lose(c.reason(res.Results))
			return View{}, context.Cause(c.ctx)
		}
	}
}

// reason says what became of the keys, given what is under their names, and
// whether none of them is left.
func (c *Claim) reason(own []client.OpResult) (reason error, gone bool) {
	left := 0
	for _, r := range own {
		if len(r.Get.KVs) > 0 && r.Get.KVs[0].CreateRevision == c.Token() {
			left++
		}
	}
	if left == len(own) {
		return ErrDetached, false
	}
	return ErrDeleted, left == 0
}

// Get reads, again and again until there is an answer or ctx ends.
func (c *Claim) Get(ctx context.Context, key string, opts ...client.GetOption) (res *client.GetResult, err error) {
	err = retry.Do(ctx, func() error {
		res, err = c.spec.Client.Get(ctx, key, opts...)
		return err
	})
	return res, c.orEnded(err)
}
