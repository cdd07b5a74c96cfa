package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// itemsMax bounds the items of a Partitioner: each that is held is a lock.
const itemsMax = 1024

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

// Name returns the name of the item's lock, under which the function's context carries the token; see [fence.FromContext].
func (s *Share) Name() string { return s.held.Name() }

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
// more than 1,024 items, and [ErrName] for an item that is empty, contains "/", is not UTF-8, is listed twice, or is also an item
// of a running Partitioner of this member.
func NewPartitioner[M any](m *Member[M], items []string) *Partitioner[M] {
	p := &Partitioner[M]{member: m, items: slices.Sorted(slices.Values(items))}
	for i, item := range p.items {
		if err := checkSegment("item", item); err != nil {
			p.err = err
		} else if !utf8.ValidString(item) {
			p.err = fmt.Errorf("item: %w: %q must be UTF-8; encode it, for example in hex", ErrName, item)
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
// that this member owns. fn's context carries the token under [Share.Name], and ends with [ErrMoved] when the item is
// reassigned, with a [*lock.LostError] when it is lost, or with Run. The item is released only after fn has returned.
// It is a wait.
//
// fn should work until its context ends. What Run does depends on fn's result:
//   - any result after the context has ended or the share was lost: it releases the item and continues.
//   - nil: the member keeps the item, idle.
//   - a transient error of the client (see [client.IsTransient]): it releases the item, pauses and acquires it again.
//   - any other error, a panic or runtime.Goexit: with [WithRetry] the same; otherwise Run ends with an error.
//
// Run logs fn's errors, and a function that is still running one TTL after its context ended.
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
	r.ctx, r.end = ctxjoin.WithCancelCause(ctx, m.Context())
	if err := m.addRun(r); err != nil {
		r.end(err)
		return err
	}
	defer r.close(ctx) // also if a hook panics
	wait := m.client.BeginWait(ctx)
	err := m.key.Wait(r.ctx)
	if err == nil {
		err = r.follow()
	}
	r.end(err)
	if ctx.Err() != nil {
		return wait.End(retry.Why(ctx))
	}
	return wait.End(context.Cause(r.ctx))
}

// close ends the run, withdraws its items, and waits for its workers.
func (r *running[M]) close(ctx context.Context) {
	m := r.p.member
	r.end(callback.ErrPanicked) // otherwise the run has ended already
	m.removeRun(r)
	r.all.Wait()
	// If this gives up, the member's key keeps trying to store the withdrawal.
	withdrawing, cancel := lifecycle.Final(ctx, m.client)
	defer cancel()
	_ = m.key.Wait(withdrawing)
}

// addRun publishes the items of a run, unless one belongs to another that has not been stopped. It does not wait.
func (m *Member[M]) addRun(r *running[M]) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for other := range m.runs {
		for _, item := range r.p.items {
			if _, shared := slices.BinarySearch(other.p.items, item); shared && other.ctx.Err() == nil {
				return fmt.Errorf("item: %w: member %q already runs a partitioner for %q; give each job its own items or group", ErrName, m.Key(), item)
			}
		}
	}
	m.runs[r] = true
	m.publishItemsLocked()
	return nil
}

// removeRun withdraws the items of a run. It does not wait.
func (m *Member[M]) removeRun(r *running[M]) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.runs, r)
	m.publishItemsLocked()
}

// publishItemsLocked publishes the items of all runs.
func (m *Member[M]) publishItemsLocked() {
	var items []string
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
	warn(m.client, m.group, err)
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
	subject := reporter.For(m.client, m.group).With("item", item)
	pace := holder.Pace{Log: subject.Log}
	for ctx.Err() == nil {
		t, err := r.take(ctx, l, item)
		switch {
		case err != nil && ctx.Err() != nil:
			return nil
		case err != nil:
			return fmt.Errorf("share %q of group %q: %w", item, m.group, err)
		case t.Verdict == holder.Failed && !m.retry:
			subject.Event("function of an item has failed, which ends Run", t.Err) // Run may be ending for another reason
			return t.Err
		case t.Noteworthy:
			failed := fmt.Errorf("item %q: %w", item, t.Err)
			subject.Warn("function of an item has failed", failed)
			m.notify(r.ctx, failed)
		}
		pace.Wait(ctx, t.Verdict, t.lasted)
	}
	return nil
}

// tenure is how one period of ownership has ended.
type tenure struct {
	holder.Result
	lasted time.Duration
}

// take acquires an item, through losses and transient errors, serves it once and releases it.
func (r *running[M]) take(ctx context.Context, l *lock.Lock, item string) (t tenure, err error) {
	once := func() error {
		served := false
		err := l.Do(ctx, func(ctx context.Context, held *lock.Held) error {
			served = true
			t = r.serve(ctx, &Share{item, held})
			return nil
		})
		if served { // a release that is not confirmed in time goes on, and a share that was lost needs none
			return nil
		}
		return err
	}
	lost := func(err error) bool { return errors.Is(err, lock.ErrLost) }
	err = retry.While(ctx, lost, func() error { return retry.Loop(ctx, r.trouble, once) })
	return t, err
}

// lockName returns the name of an item's lock. Items whose names are reserved for other
// recipes get one more segment; no other item has that name, since none contains "/".
func lockName(group, item string) string {
	if layout.ReservedBy(item) != "" {
		item += "/_"
	}
	return group + layout.SharesDir + item
}

// serve calls fn, and returns when the share is to be released.
func (r *running[M]) serve(ctx context.Context, s *Share) tenure {
	began := time.Now()
	returned := false
	err := callback.Run(func() error {
		err := r.fn(ctx, s)
		returned = true
		return err
	})
	result := holder.Result{Verdict: holder.Failed, Noteworthy: true}
	if returned {
		result = holder.Judge(ctx, s.held, lock.ErrLost, err)
	} else {
		result.Err = fmt.Errorf("handler for item %q: %w", s.item, err)
	}
	if result.Verdict == holder.Done {
		<-ctx.Done()
		result.Verdict = holder.Interrupted
	}
	return tenure{result, time.Since(began)}
}
