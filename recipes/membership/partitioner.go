package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/naming"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

const (
	// itemsMax bounds the items of a Partitioner: each that is held is a lock.
	itemsMax = 1024
	// releaseTimeout bounds how long a release is waited for. It goes on.
	releaseTimeout = 5 * time.Second
)

var (
	// ErrMoved is the cause with which a share's context ends when its item is reassigned.
	ErrMoved = errors.New("item belongs to another member")
	// ErrTooManyItems means that a Partitioner was given more than 1,024 items.
	ErrTooManyItems = errors.New("too many items")
	// ErrItemsDiffer is passed to [OnTrouble], and logged, when another member was given
	// other items. It does not end Run.
	ErrItemsDiffer = errors.New("members have different items")
	// ErrModesDiffer is passed to [OnTrouble], and logged, when only some members have
	// [WithEvenAssignment]. It does not end Run.
	ErrModesDiffer = errors.New("members have different assignment modes")
)

// Share is one period of ownership of an item. It is safe for concurrent use.
type Share struct {
	item string
	held *lock.Held
}

// Item returns the item's name.
func (s *Share) Item() string { return s.item }

// Token returns the fencing token, which is larger than that of every earlier owner of the item.
func (s *Share) Token() fence.Token { return s.held.Token() }

// Valid reports whether the share can be relied on now. It is a cheap, local call: make it right before each side
// effect.
func (s *Share) Valid() bool { return s.held.Valid() }

// Remaining returns how long the share stays valid if the cluster becomes unreachable now.
func (s *Share) Remaining() time.Duration { return s.held.Remaining() }

// Guard returns a transaction condition that is true exactly while the share is held.
func (s *Share) Guard() client.Compare { return s.held.Guard() }

// Txn starts a transaction that commits only while the share is held, however late it arrives. Otherwise Commit returns
// [lock.ErrLost].
func (s *Share) Txn() *client.GuardedTxn { return s.held.Txn() }

// Partitioner assigns items to the members of a group that run one. Each item goes to one of the members that list it,
// so the list can change in a rolling deploy. It is safe for concurrent use.
type Partitioner[M any] struct {
	member *Member[M]
	items  []string
	err    error // what is wrong with the items; Run returns it
}

// NewPartitioner returns a partitioner for a member without contacting the cluster. Run returns [ErrTooManyItems] for
// more than 1,024 items, and [ErrName] for an item that is empty, contains "/" or is listed twice.
func NewPartitioner[M any](m *Member[M], items []string) *Partitioner[M] {
	p := &Partitioner[M]{member: m, items: slices.Sorted(slices.Values(items))}
	for i, item := range p.items {
		if err := checkSegment("item", item); err != nil {
			p.err = err
		} else if i > 0 && item == p.items[i-1] {
			p.err = fmt.Errorf("item: %w: %q must not be given twice", ErrName, item)
		}
	}
	if len(items) > itemsMax {
		p.err = fmt.Errorf("%w: %d; the limit is %d", ErrTooManyItems, len(items), itemsMax)
	}
	return p
}

// Run takes part in the assignment until ctx or the membership ends. It calls fn on a separate goroutine for each item
// that this member owns. fn's context carries the token (see [fence.FromContext]), and ends with [ErrMoved] when the
// item is reassigned, with a [*lock.LostError] when it is lost, or with Run. The item is released only after fn has
// returned.
//
// fn should work until its context ends. If it returns nil earlier, the member keeps the item, idle. If it returns an
// error earlier, panics or calls runtime.Goexit, Run ends with an error.
//
// Run continues through outages, lost sessions, a full store and a changed cluster. When it ends, it first withdraws
// from the assignment, so each item moves as soon as its own fn has returned. After all have, it returns ctx's or fn's
// error, a permanent client error, [ErrLeft], or another cause of the member's context.
func (p *Partitioner[M]) Run(ctx context.Context, fn func(ctx context.Context, s *Share) error) error {
	if p.err != nil {
		return p.err
	}
	m := p.member
	r := &running[M]{p: p, fn: fn, workers: make(map[string]*worker), leaving: make(map[string]*worker)}
	r.ctx, r.end = context.WithCancelCause(ctx)
	defer context.AfterFunc(m.Context(), func() { r.end(context.Cause(m.Context())) })()
	m.declare(r, true)
	err := m.key.Wait(r.ctx)
	if err == nil {
		err = r.follow()
	}
	r.end(err)
	if ctx.Err() != nil {
		err = retry.Why(ctx)
	} else {
		err = context.Cause(r.ctx)
	}
	m.declare(r, false)
	r.all.Wait()
	// If this gives up, the member's key keeps trying to store the withdrawal.
	withdrawing, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	_ = m.key.Wait(withdrawing)
	return err
}

// declare adds or removes a run, and publishes the items of all runs. It does not wait.
func (m *Member[M]) declare(r *running[M], takesPart bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.runs, r)
	var items []string
	if takesPart {
		m.runs[r] = true
	}
	if len(m.runs) > 0 {
		items = []string{} // an empty list is published too
	}
	for run := range m.runs {
		items = append(items, run.p.items...)
	}
	slices.Sort(items)
	m.key.Set(func(value []byte) []byte {
		return editRecord(value, func(rec *record) { rec.Shares, rec.Items = items != nil, slices.Compact(items) })
	})
}

// running is one Run.
type running[M any] struct {
	p       *Partitioner[M]
	fn      func(ctx context.Context, s *Share) error
	ctx     context.Context // ends with the run
	end     context.CancelCauseFunc
	all     sync.WaitGroup     // of the workers
	workers map[string]*worker // by item; those that are wanted
	leaving map[string]*worker // by item; the last one that is not
}

// worker is the goroutine that has, or wants, an item.
type worker struct {
	stop context.CancelCauseFunc
	done chan struct{}
}

// follow starts and stops workers as the group changes, until the run ends.
func (r *running[M]) follow() error {
	m := r.p.member
	dir := follow.NewDirectory(prefix(m.group), decodeSharer)
	var sharers []sharer // that the workers were last assigned for
	var told disagreements
	for u, err := range changes(r.ctx, m.client, m.group, r.trouble) {
		if err != nil {
			return err
		}
		for d := range dir.Apply(u) { // only the last state of a batch moves items
			for _, err := range d.Broken {
				r.trouble(err)
			}
		}
		next := slices.DeleteFunc(dir.Records(), func(s sharer) bool { return !s.shares })
		if slices.EqualFunc(sharers, next, sharer.equal) {
			continue
		}
		sharers = next
		r.reassign(assign(sharers, r.p.items))
		told = told.report(sharers, m.id, r.trouble)
	}
	return nil
}

// reassign starts and stops workers, given the owner of each item.
func (r *running[M]) reassign(owners map[string]string) {
	for _, item := range r.p.items {
		w, mine := r.workers[item], owners[item] == r.p.member.id
		switch {
		case mine && w == nil:
			r.start(item)
		case !mine && w != nil:
			w.stop(ErrMoved)
			delete(r.workers, item)
			r.leaving[item] = w
		}
	}
}

func (r *running[M]) trouble(err error) {
	m := r.p.member
	warn(m.client.Logger(), m.group, err)
	reporter.Trouble(m.client, m.group, err)
	m.notify(r.ctx, err)
}

// start starts a worker for an item, behind the one that had it before.
func (r *running[M]) start(item string) {
	before := r.leaving[item]
	delete(r.leaving, item)
	ctx, stop := context.WithCancelCause(r.ctx)
	w := &worker{stop: stop, done: make(chan struct{})}
	r.workers[item] = w
	r.all.Go(func() {
		defer close(w.done)
		defer stop(nil)
		if before != nil {
			<-before.done
		}
		if err := r.work(ctx, item); err != nil {
			r.end(err)
		}
	})
}

// work has the item as often as it can be had, until ctx ends. It returns what
// ends the whole run.
func (r *running[M]) work(ctx context.Context, item string) error {
	m := r.p.member
	opts := []lock.Option{lock.WithOwner(m.id)}
	if m.session != nil {
		opts = append(opts, lock.WithSession(m.session))
	}
	l := lock.New(m.client, lockName(m.group, item), opts...)
	for ctx.Err() == nil {
		var held *lock.Held
		err := retry.While(ctx, func(err error) bool { return errors.Is(err, lock.ErrLost) }, func() error {
			return retry.Loop(ctx, r.trouble, func() (err error) {
				held, err = l.Acquire(ctx)
				return err
			})
		})
		if err == nil {
			if err := r.serve(ctx, &Share{item, held}); err != nil {
				return err
			}
		} else if ctx.Err() == nil {
			return fmt.Errorf("share %q of group %q: %w", item, m.group, err)
		}
	}
	return nil
}

// lockName returns the name of an item's lock. Items whose names are reserved for other
// recipes get one more segment; no other item has that name, since none contains "/".
func lockName(group, item string) string {
	if naming.ReservedBy(item) != "" {
		item += "/_"
	}
	return group + ".shares/" + item
}

// serve calls fn while the share is ours, and gives it away.
func (r *running[M]) serve(ctx context.Context, s *Share) error {
	work, cancel := context.WithCancelCause(fence.NewContext(ctx, s.held.Name(), s.Token()))
	defer cancel(nil)
	defer context.AfterFunc(s.held.Context(), func() { cancel(context.Cause(s.held.Context())) })()
	defer func() {
		// The release goes on if it is not confirmed in time, and a share that was
		// lost needs none.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		_ = s.held.Release(ctx)
	}()
	returned := false
	err := callback.Run(func() error {
		err := r.fn(work, s)
		returned = true
		return err
	})
	switch {
	case !returned:
		err = fmt.Errorf("handler for item %q: %w", s.item, err)
		warn(r.p.member.client.Logger(), r.p.member.group, err) // Run may be ending for another reason
		return err
	case err == nil:
	case work.Err() == nil && s.Valid() && !errors.Is(err, lock.ErrLost):
		return err
	default: // fn has noticed the end of the share, possibly before its context did
		return nil
	}
	<-work.Done()
	return nil
}
