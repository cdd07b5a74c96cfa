package rate

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
)

const (
	// idleMax limits the buckets without calls that a registry keeps. A key that was evicted costs one more request.
	idleMax = 10_000
	// losingMax is how long a bucket may lose every swap before that is logged.
	losingMax = 3 * time.Second
	// skewMax is how far a stored time may be ahead of the wall clock before that is logged.
	skewMax = time.Minute
)

var failurePauses = backoff.Policy{Min: 50 * time.Millisecond, Max: time.Second}

// bucketID is what calls must have in common to share a write.
type bucketID struct {
	name     string // of the limiter
	key      string // in the store
	settings settings
	reserve  bool // the calls may use the store's reserve
}

// registry has the buckets of a client's namespace, and a goroutine for each one that has calls.
type registry struct {
	client *client.Client

	mu      sync.Mutex // protects what follows
	entries map[bucketID]*entry
	idle    list.List // of *entry, the least recently used first
	// keptUntil is when the last caller that waiters have kept from a permit is expected to call again. Until then the
	// registry is not freed, so that its buckets can tell how long that lasts.
	keptUntil time.Time
}

type entry struct {
	id     bucketID
	bucket bucket // belongs to serve

	// One of these is nil. They are protected by registry.mu.
	inbox *inbox
	idle  *list.Element
}

// inbox connects callers with one run of serve. Its fields other than changed are protected by registry.mu.
type inbox struct {
	changed    wakeup.Signal
	arrived    []*call
	callers    int
	cancelStep context.CancelFunc
}

func holdRegistry(c *client.Client) (_ *registry, release func()) {
	create := func() *registry { return &registry{client: c, entries: make(map[bucketID]*entry)} }
	return shared.NewRef(c, struct{}{}, shared.Config[registry]{New: create, Needed: (*registry).isKept}).Hold()
}

func (r *registry) isKept() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Before(r.keptUntil)
}

// submit returns the result of a call, or the reason for which its context has ended.
func (r *registry) submit(id bucketID, c *call) error {
	in, err := r.enter(id, c)
	if err != nil {
		return err
	}
	defer r.leave(in)
	select {
	case err := <-c.result:
		return err
	case <-c.ctx.Done():
		return retry.GaveUp(c.ctx, r.client)
	}
}

func (r *registry) enter(id bucketID, c *call) (*inbox, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.entries[id]
	if e == nil {
		e = &entry{id: id, bucket: bucket{settings: id.settings, stored: newCachedKey(r.client, id.key)}}
	}
	if e.inbox == nil {
		if err := r.activate(e); err != nil {
			return nil, err
		}
	}
	e.inbox.arrived = append(e.inbox.arrived, c)
	e.inbox.callers++
	e.inbox.changed.Notify()
	return e.inbox, nil
}

// leave cancels the bucket's request with its last caller, so that the request takes no permits after an outage.
func (r *registry) leave(in *inbox) {
	r.mu.Lock()
	defer r.mu.Unlock()
	in.callers--
	if in.callers == 0 {
		in.cancelStep()
	}
	in.changed.Notify()
}

// activate starts the goroutine of a new or idle bucket. r.mu is held.
func (r *registry) activate(e *entry) error {
	in := &inbox{changed: wakeup.New(), cancelStep: func() {}}
	err := r.client.Go(func(life context.Context) { r.serve(life, e, in.changed) })
	if err != nil {
		return err
	}
	if e.idle != nil {
		r.idle.Remove(e.idle)
		e.idle = nil
	}
	e.inbox = in
	r.entries[e.id] = e
	return nil
}

// beginStep updates a bucket's calls, and returns the context of its next step. If no call remains, the bucket becomes
// idle, and beginStep returns false and the operations that withdraw the bucket's claim.
func (r *registry) beginStep(life context.Context, e *entry) (ctx context.Context, withdrawal []client.Op, more bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e.inbox.cancelStep()
	e.bucket.calls = append(e.bucket.calls, e.inbox.arrived...)
	e.inbox.arrived = nil
	e.bucket.dropEndedCalls()
	if len(e.bucket.calls) == 0 {
		r.deactivate(e)
		return nil, e.bucket.stored.abandonClaim(), false
	}
	ctx, e.inbox.cancelStep = context.WithCancel(life)
	return ctx, nil, true
}

// deactivate makes a bucket idle. r.mu is held.
func (r *registry) deactivate(e *entry) {
	e.bucket.calls = nil
	if s := e.bucket.starvation; s != nil && s.expectedUntil.After(r.keptUntil) {
		r.keptUntil = s.expectedUntil
	}
	e.inbox = nil
	e.idle = r.idle.PushBack(e)
	if r.idle.Len() > idleMax {
		evicted := r.idle.Remove(r.idle.Front()).(*entry)
		delete(r.entries, evicted.id)
	}
}

// serve runs the steps of a bucket until it has no calls. life ends with the client.
func (r *registry) serve(life context.Context, e *entry, changed wakeup.Signal) {
	clock, release := holdClock(r.client, e.id.name)
	defer release()
	if e.id.reserve {
		life = client.WithReserve(life)
	}
	failures := 0
	for {
		ctx, withdrawal, more := r.beginStep(life, e)
		if !more {
			r.withdraw(life, withdrawal)
			return
		}
		pause, err := e.bucket.step(ctx, clock)
		switch {
		case life.Err() != nil:
			r.fail(e, client.ErrClosed)
		case err == nil:
			failures = 0
			r.reportLosing(e)
			r.reportStarvation(e)
			r.reportSkew(e)
		case ctx.Err() == nil:
			r.fail(e, retry.NotApplied(err))
			pause = failurePauses.Delay(failures)
			failures++
		}
		if pause > 0 {
			select {
			case <-time.After(pause):
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
}

// withdraw deletes a claim that no call waits for, so that no permits are taken for it.
func (r *registry) withdraw(life context.Context, ops []client.Op) {
	if len(ops) == 0 {
		return
	}
	ctx, cancel := retry.Bounded(life, r.client)
	defer cancel()
	_, _ = r.client.Txn().Then(ops...).Commit(ctx) // after a failure, the claim expires
}

// fail ends a bucket's calls with the error of a request. Waits outlast a transient one.
func (r *registry) fail(e *entry, err error) {
	transient := client.IsTransient(err)
	for _, c := range e.bucket.calls {
		if !c.waits || !transient {
			c.finish(err)
		}
	}
	e.bucket.dropEndedCalls()
	if len(e.bucket.calls) > 0 {
		reporter.For(r.client, e.id.name).Warn("cannot take permits; waiting", err)
	}
}

func (r *registry) reportLosing(e *entry) {
	if e.bucket.losingFor > losingMax {
		const message = "cannot take permits, because other clients always write the key first; " +
			"upgrade all clients, restart them with roles for the limiter's whole prefix, use Wait, or divide the rate among several keys"
		reporter.For(r.client, e.id.name).Blocked(message, client.ErrConflict, "key", e.id.key)
	}
}

func (r *registry) reportStarvation(e *entry) {
	const message = "Allow gets no permits, because callers of Wait take them all; " +
		"give the two kinds of callers separate keys, and divide the rate between the keys"
	if e.bucket.starvation == nil {
		return
	}
	if lasted := e.bucket.starvation.takeReport(); lasted > 0 {
		reporter.For(r.client, e.id.name).Event(message, ErrLimited, "key", e.id.key, "for", lasted.Round(time.Second))
	}
}

// reportSkew warns once, because a limiter's time stays ahead for as long as it is used, also after the clock is corrected.
func (r *registry) reportSkew(e *entry) {
	const message = "limiter's time is ahead of this host's; check all clocks, or short-lived processes get too few permits"
	ahead := time.Until(time.UnixMicro(e.bucket.stored.record.At))
	if ahead > skewMax && shared.First(r.client, message+e.id.name) {
		reporter.For(r.client, e.id.name).Log.Warn(message, "ahead", ahead.Round(time.Second))
	}
}
