package leasedkey

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Reasons of a loss.
var (
	// ErrDeleted means that the key was deleted, by an operator or with its lease.
	ErrDeleted = errors.New("key was deleted")
	// ErrDetached means that another client wrote the key without its lease, so it would outlive the session.
	ErrDetached = errors.New("key was detached from its lease")
)

// Key is a key that a recipe wants, without the client's namespace. Its name contains the session's lease, so no other
// session creates it.
type Key struct {
	Name  string
	Value []byte
}

// Spec describes a claim. StopTime, Changed, OnRelease and Removed are optional.
type Spec struct {
	Client  *client.Client
	Session *client.Session
	// Scope has the names of the recipe, under which the claim's cleanup is recorded.
	Scope lifecycle.Scope
	// Keys are created together. There are at most 64, as a server takes 128 operations in a transaction.
	Keys []Key
	// Set says that each of several keys is a lock, which still excludes others when another key is lost.
	Set bool
	// Delayed says that another key excludes others for longer than the lease after a crash, and that they check the lease
	// when these keys are deleted. The keys of a holder that counts as crashed then stay until the lease ends.
	Delayed bool
	// StopTime is how long the holder has after Abort or Evict. Default: the session's.
	StopTime time.Duration
	// Lost returns the recipe's error for a loss.
	Lost func(Loss) error
	// Released is the cause of the claim's context after a release.
	Released error
	// Changed is called when the i-th key was written, by Rewrite or by another client. It runs on the goroutine that
	// watches the key, and in Rewrite before that writes over the value. It must not block, and may see several writes as one,
	// or one twice.
	Changed func(c *Claim, i int, kv client.KV)
	// OnRelease returns operations for the transaction that deletes the keys. They are omitted if the cluster refuses
	// them, and after a loss, except after Evict without Delayed. It is called for each attempt, after the claim's context has
	// ended, and may make bounded reads.
	OnRelease func(c *Claim) []client.Op
	// Removed is called after released keys have been deleted. Release does not wait for it. ctx ends with the lease.
	Removed func(ctx context.Context)
}

// Loss tells how a claim was lost.
type Loss struct {
	// Token is that of the claim; zero when it was lost before it had keys.
	Token client.Revision
	// Reason is ErrDeleted, ErrDetached, the session's error, the argument of Lose or Abort, or the error that ended the watch of
	// a key.
	Reason error
	// At is when this process learned of it; zero in the error of a guarded transaction.
	At time.Time
}

// Claim is one attempt to acquire some keys, and their ownership once it has succeeded. It is safe for concurrent use,
// except that Create, CreateAlone and Confirm are for one goroutine.
type Claim struct {
	spec Spec
	turn *turn

	// ctx ends when the claim is lost, released or given up. It has the values of the caller's context.
	ctx  context.Context
	end  context.CancelCauseFunc // protected by mu
	stop func() bool             // stops following the session

	released    context.Context // see Released
	setReleased context.CancelFunc

	token   atomic.Int64 // the keys' create revision; zero until it is known, then immutable
	watch   *time.Timer  // starts guard; set before token is
	granted atomic.Bool  // Run may have returned nil

	queued   atomic.Bool          // the cluster has shown the claim its queue
	lastWait atomic.Pointer[Wait] // what the claim has last waited for

	workers   sync.WaitGroup // the goroutines of Go
	uncertain bool           // a failed create may have been applied; owned by Run's goroutine while token is zero
	// interrupted says that the session ended during a create, which may have been applied. It has the owner of uncertain.
	interrupted bool

	mu   sync.Mutex // protects end, and the fields of this block
	lost error      // the cause of ctx, if that is a loss
	gone bool       // the loss has deleted all keys, or has ended their session
	// finished reports that the holder needs no more time to stop: to the session, and after Abort or Evict to the removal.
	// It may be called repeatedly.
	finished func()
	stopping context.Context // set by Abort and Evict: ends when the keys may be deleted
	evicted  bool

	writing chan struct{}     // holds one element: the right to rewrite a key
	written []client.Revision // of each key, the last change by Rewrite; owned by the holder of that right

	removal func() *lifecycle.Task // starts remove, once
	refusal atomic.Pointer[error]  // the last error with which the cluster refused the removal
	outcome error                  // of remove; readable once its task has ended
}

// Take returns a claim when it has its turn, and the client's abandoned cleanups of the name have ended. Claims of this
// process that want the same keys get them in the order of the calls.
//
// Errors: those of ctx, client.ErrLimit while no watch is left, and spec.Lost's for the end of the session.
func Take(ctx context.Context, spec Spec) (*Claim, error) {
	if err := checkWatchLimit(spec.Session); err != nil {
		return nil, err
	}
	t, err := slots.take(ctx, spec.slots(), false)
	if err != nil {
		return nil, spec.turnError(ctx)
	}
	if err := spec.Scope.Settle(ctx); err != nil { // after joining the slots, which keep the order of the calls
		spec.give(t)
		return nil, err
	}
	return newClaim(ctx, spec, t), nil
}

// Try is Take, but returns nil if a live claim of this process has one of the keys or waits for it.
func Try(ctx context.Context, spec Spec) (*Claim, error) {
	if err := checkWatchLimit(spec.Session); err != nil {
		return nil, err
	}
	if err := spec.Scope.Settle(ctx); err != nil {
		return nil, err
	}
	t, err := slots.try(ctx, spec.slots())
	if err != nil {
		return nil, spec.turnError(ctx)
	}
	if t == nil {
		return nil, nil
	}
	return newClaim(ctx, spec, t), nil
}

// Turn is Take for a caller that creates no keys, and only wants the goroutines of
// this process that name the same ones to run one at a time. It must call done.
func Turn(ctx context.Context, spec Spec) (done func(), err error) {
	t, err := slots.take(ctx, spec.slots(), false)
	if err != nil {
		return nil, spec.turnError(ctx)
	}
	return func() { t.give() }, nil
}

func (s *Spec) slots() []slotID {
	ids := make([]slotID, len(s.Keys))
	for i, k := range s.Keys {
		ids[i] = slotID{session: s.Session, key: s.Client.Prefix() + k.Name}
	}
	return ids
}

// turnError makes the error for a turn that did not come.
func (s *Spec) turnError(ctx context.Context) error {
	if ended := s.Session.Err(); ended != nil {
		return s.Lost(Loss{Reason: ended, At: time.Now()})
	}
	return &errclass.BlockedError{Err: retry.GaveUp(ctx, s.Client), By: "it is held or awaited by another goroutine of this process"}
}

func newClaim(ctx context.Context, spec Spec, t *turn) *Claim {
	c := &Claim{spec: spec, turn: t, writing: make(chan struct{}, 1), finished: func() {}}
	c.written = make([]client.Revision, len(spec.Keys))
	c.writing <- struct{}{}
	c.removal = sync.OnceValue(func() *lifecycle.Task { return spec.Scope.Start(c.remove) })
	c.ctx, c.end = context.WithCancelCause(context.WithoutCancel(ctx))
	c.released, c.setReleased = context.WithCancel(context.Background())
	c.stop = context.AfterFunc(spec.Session.Context(), func() { c.lose(spec.Session.Err(), true) })
	return c
}

// Token returns the create revision of the keys, or zero while they are not
// known to exist.
func (c *Claim) Token() client.Revision { return client.Revision(c.token.Load()) }

// Key returns the name of the i-th key, without the client's namespace.
func (c *Claim) Key(i int) string { return c.spec.Keys[i].Name }

// Client returns the client, in whose namespace the keys are.
func (c *Claim) Client() *client.Client { return c.spec.Client }

// Session returns the session that the keys belong to.
func (c *Claim) Session() *client.Session { return c.spec.Session }

// Context returns a context that ends with the claim, with a cause that the
// recipe made: by spec.Lost, or spec.Released. It has the values of the context
// that the claim was taken with, but not its end.
func (c *Claim) Context() context.Context { return c.ctx }

// Released returns a context that ends when Release or Discard is called, also after a loss.
func (c *Claim) Released() context.Context { return c.released }

// Go runs f on a goroutine that the claim owns, unless the claim has ended. f must
// return when ctx, the claim's context, ends: the removal waits for it.
func (c *Claim) Go(f func(ctx context.Context)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() == nil {
		c.workers.Go(func() { f(c.ctx) })
	}
}

// Remaining returns for how long the claim can be relied on if the cluster cannot
// be reached from now on; zero when it has ended. It is a cheap, local call.
func (c *Claim) Remaining() time.Duration {
	if c.ctx.Err() != nil {
		return 0
	}
	return c.spec.Session.Remaining()
}

// Guard returns the conditions that hold while all keys are the ones that this
// claim has created.
func (c *Claim) Guard() []client.Compare {
	guard := make([]client.Compare, len(c.spec.Keys))
	for i, k := range c.spec.Keys {
		guard[i] = client.CreateRevision(k.Name).Equal(c.Token()).In(c.spec.Client).AsHold()
	}
	return guard
}

// Txn starts a transaction that is executed only while the guard holds. If it
// does not, Commit returns what spec.Lost makes of the reason that is known.
func (c *Claim) Txn() *client.GuardedTxn { return c.spec.Client.Guarded(c.Ended(), c.Guard()...) }

// Ended returns the loss that is known, or what spec.Lost makes of spec.Released
// or ErrDeleted: the error for a guard that does not hold.
func (c *Claim) Ended() error {
	_, lost := c.loss()
	switch {
	case lost != nil:
		return lost
	case c.ctx.Err() != nil:
		return c.spec.Lost(Loss{Token: c.Token(), Reason: c.spec.Released})
	}
	return c.spec.Lost(Loss{Token: c.Token(), Reason: ErrDeleted})
}

// Lose ends the claim as lost because another client has taken it, and removes the keys. It does nothing to a claim that
// has ended.
func (c *Claim) Lose(reason error) {
	if c.spec.Set {
		c.Abort(reason)
		return
	}
	c.lose(reason, false)
}

// lose ends the claim as lost, and starts the removal. Before the keys are known to exist, Run does that instead. gone says
// that they no longer exist, or that their session has ended.
func (c *Claim) lose(reason error, gone bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return
	}
	c.loseLocked(reason, gone)
	if c.spec.Session.Err() == nil {
		c.finished() // a later Close has nothing to keep for this holder
	}
}

func (c *Claim) loseLocked(reason error, gone bool) {
	c.lost = c.spec.Lost(Loss{Token: c.Token(), Reason: reason, At: time.Now()})
	c.gone = gone
	if errors.Is(reason, ErrDeleted) {
		c.spec.Session.Doubt() // if the key went with its lease, the next call gets a new session
	}
	if c.Token() != 0 {
		c.removal().Abandon() // it waits for mu, and so for the end of the context
	}
	c.end(c.lost)
}

// loss returns whether the keys are gone, and how the claim was lost, or nil.
func (c *Claim) loss() (gone bool, lost error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.gone, c.lost
}

// endWith has cancel called when the claim ends, with the same cause.
func (c *Claim) endWith(cancel context.CancelCauseFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	end := c.end
	c.end = func(cause error) {
		end(cause)
		cancel(cause)
	}
	if c.ctx.Err() != nil {
		cancel(context.Cause(c.ctx))
	}
}

// release ends the claim without a loss.
func (c *Claim) release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.end(c.spec.Released) // no effect on a claim that was lost
	c.finished()
	c.setReleased()
}

// Run calls acquire, which must create the keys and wait until they are granted, and returns its error. It returns at once
// when ctx ends; see [lifecycle.Scope.Run]. Unless it returns nil, the claim is discarded.
//
// The context of acquire ends with ctx and with the claim. After Run has returned nil, ctx no longer affects the claim.
func (c *Claim) Run(ctx context.Context, acquire func(ctx context.Context) error) error {
	began := time.Now()
	err := c.spec.Scope.Run(ctx, func() error { return c.run(ctx, acquire) }, func(context.Context) { c.Discard() })
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	if w := c.lastWait.Load(); w != nil && w.Obstacle != nil {
		return &errclass.BlockedError{Err: err, By: w.Obstacle()}
	}
	if !c.queued.Load() && time.Since(began) >= errclass.StallTime { // as when the cluster serves reads, but no writes
		return fmt.Errorf("%w: %w", errclass.ErrStalled, err)
	}
	return err
}

func (c *Claim) run(ctx context.Context, acquire func(context.Context) error) error {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c.endWith(cancel)
	err := acquire(waiting)
	if err == nil {
		err = c.hold()
	}
	if lost := context.Cause(c.ctx); lost != nil {
		return lost
	}
	if err == nil {
		c.grant()
	}
	return err
}

// hold counts the claim as a holder of its session, unless either has ended.
func (c *Claim) hold() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return context.Cause(c.ctx)
	}
	release, err := c.spec.Session.Hold()
	if err != nil {
		c.loseLocked(err, true)
		return c.lost
	}
	c.finished = release
	c.granted.Store(true)
	return nil
}

// Release ends the claim's context at once, and deletes the keys. It is a request. It returns nil when the keys are known
// to be gone, and the loss if the claim was lost before. If it gives up, the error is client.ErrUncertain, and the removal
// continues in the background.
//
// Release may be called again, also concurrently: all calls wait for the same removal.
func (c *Claim) Release(ctx context.Context) error {
	c.release()
	err := c.removal().Wait(ctx)
	if err == nil {
		return c.outcome
	}
	if _, lost := c.loss(); lost != nil {
		return lost
	}
	if refusal := c.refusal.Load(); refusal != nil {
		return fmt.Errorf("%w: %w", err, *refusal)
	}
	return err
}

// Discard is Release for a cleanup task. It waits until the removal has ended, whatever its outcome.
func (c *Claim) Discard() {
	c.release()
	<-c.removal().Done()
}
