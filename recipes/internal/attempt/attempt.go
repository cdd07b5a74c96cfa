// Package attempt runs the handlers of queues and topics: it limits how many run, applies their timeout, abandons
// those that ignore their context, and decides what their results mean.
//
//	Pool.Acquire ──► Slot.Call ──► handler returns ─────────────► Slot.Release
//	                     ▲    └──► context ends ──► grace ──► abandoned
//	                     └──────────── the next attempt ◄─────────┘
//
// A slot belongs to a job or message, not to one call. While [Slot.Hung] holds, a queue's worker leaves the job to
// another process. If there is none, or the job hangs there too, the worker makes the next attempts in the same slot. A job
// that always hangs thus costs one slot in each of two processes, and one that hung once is still retried. A consumer
// group makes no second call in a slot.
//
// [Policy.Judge] turns the handler's error and the [Refusal] of its transaction into a [Verdict].
//
// Queues and topics also share [Gate], which pauses a client's handlers while one call runs alone; [StalledSince], the
// rule for a stall, which has no clock and does no I/O; and [DeadTrimmer], which limits their dead letters.
//
// Invariants:
//
//  1. A slot is free only when it was released and all its calls have returned.
//  2. At most two calls of a slot run at once, and at least one of those was abandoned.
//  3. After its context has ended, Call waits for the handler for the session's stop time, and at least for [Grace]. It
//     also waits while the client keeps the lease of a session that has ended, and after a loss for another Grace.
//  4. Only a call whose context has ended is abandoned. A slow handler is not a hung one.
//  5. An attempt whose transaction was refused is never Done, unless the handler skips it; see [Refusal.Skip].
//  6. A repeat that counts no attempt, and that the handler has not asked for, backs off and goes to [Repeats].
package attempt

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
)

// Grace is the least time that a handler has to return after its context has ended.
const Grace = time.Second

// callsMax limits the running calls of one slot.
const callsMax = 2

// ErrAbandoned means that a handler has not returned in time after its context ended.
var ErrAbandoned = errors.New("handler did not return after its context ended")

// Config configures a Pool.
type Config struct {
	// Size is the number of slots, at least 1.
	Size int
	// ErrTimeout is wrapped by the cause of a context whose timeout has passed.
	ErrTimeout error
	// Log has the attributes that name the queue, or the topic and group.
	Log *slog.Logger
	// Hooks get Activity, with the kind hooks.Abandoned, for each abandoned call. They are told to expect it with the
	// kind hooks.Process.
	Hooks    hooks.Set
	Activity hooks.Activity
	// Changed, if set, is called after a call was abandoned, and after such a call has returned. It must not block.
	Changed func()
}

// Pool has the slots of one worker, over all its sessions. It is safe for concurrent use.
type Pool struct {
	conf  Config
	taken chan struct{} // has an element for each slot that is not free

	mu        sync.Mutex // protects what follows, and the fields of the slots
	abandoned int        // calls
	hung      int        // slots that have such calls
}

// NewPool returns a pool whose slots are free.
func NewPool(conf Config) *Pool {
	conf.Activity.Kind = hooks.Process
	conf.Hooks.Announce(conf.Activity)
	conf.Activity.Kind = hooks.Abandoned
	return &Pool{conf: conf, taken: make(chan struct{}, conf.Size)}
}

// Acquire waits for a free slot. It returns nil if ctx ends first.
func (p *Pool) Acquire(ctx context.Context) *Slot {
	select {
	case p.taken <- struct{}{}:
		return &Slot{pool: p}
	case <-ctx.Done():
		return nil
	}
}

// Free returns the number of free slots.
func (p *Pool) Free() int { return cap(p.taken) - len(p.taken) }

// Abandoned returns the number of abandoned calls that have not returned.
func (p *Pool) Abandoned() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.abandoned
}

// Exhausted reports whether every slot has an abandoned call. The worker should then leave its work to others.
func (p *Pool) Exhausted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hung == p.conf.Size
}

// Slot is the permission to run one job or message. One goroutine at a time may use it.
type Slot struct {
	pool   *Pool
	cancel context.CancelFunc // of the last call's timeout, or nil

	abandoned int // calls that have not returned
	released  bool
	returned  chan struct{} // not nil while callsMax calls hang; closed when one returns
}

// Hung reports whether an abandoned call of the slot is still running.
func (s *Slot) Hung() bool {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	return s.abandoned > 0
}

// Release frees the slot, as soon as its abandoned calls have returned. It must be called once.
func (s *Slot) Release() {
	s.stopTimeout()
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	if s.released = true; s.abandoned == 0 {
		<-s.pool.taken
	}
}

// KeepContext makes the context of the last call outlast Release, until cancel is called.
func (s *Slot) KeepContext() (cancel func()) {
	cancel, s.cancel = s.cancel, nil
	if cancel == nil {
		return func() {}
	}
	return cancel
}

// startTimeout replaces the slot's timeout.
func (s *Slot) startTimeout(ctx context.Context, timeout time.Duration) context.Context {
	if s.stopTimeout(); timeout > 0 {
		ctx, s.cancel = context.WithTimeoutCause(ctx, timeout, fmt.Errorf("%w after %v", s.pool.conf.ErrTimeout, timeout))
	}
	return ctx
}

func (s *Slot) stopTimeout() {
	if s.cancel != nil {
		s.cancel()
		s.cancel = nil
	}
}

// Call is one attempt.
type Call struct {
	// ID names the job or message in the log.
	ID string
	// Timeout ends the handler's context. Zero means none.
	Timeout time.Duration
	// Session has the claim on the job or message; see [client.Session.Enter]. The context of the call must end with it.
	// It may be nil.
	Session *client.Session
	Handler func(context.Context) error
}

// Call runs the handler on another goroutine and returns its error, a [*callback.PanicError] or [callback.ErrGoexit].
// An error after the timeout also matches Config.ErrTimeout. The handler's context lasts until the slot's next call or
// its release, because the handler's transaction may read while it is committed.
//
// If the handler is abandoned, the error matches [ErrAbandoned] and the context's cause, and the caller must ignore
// whatever the handler still does. The error is the same, and the handler is not called, if two earlier calls hang
// until the context or the timeout ends. If one of them returns before that, the handler gets its whole timeout.
func (s *Slot) Call(ctx context.Context, c Call) error {
	if err := s.awaitEarlierCall(ctx, c.Timeout); err != nil {
		return fmt.Errorf("%w: %w, in two earlier attempts", err, ErrAbandoned)
	}
	if c.Session != nil {
		leave, err := c.Session.Enter()
		if err != nil {
			<-ctx.Done() // so that the caller sees an interruption
			return context.Cause(ctx)
		}
		defer leave()
	}
	ctx = s.startTimeout(ctx, c.Timeout)
	result := callback.Start(func() error { return c.Handler(ctx) })
	returned, err := c.await(ctx, result)
	if !returned {
		s.abandon(ctx, c.ID, result)
		return fmt.Errorf("%w: %w", context.Cause(ctx), ErrAbandoned)
	}
	if err != nil && c.closing() {
		<-ctx.Done() // the handler may have met Close before its context did, and that is no failure
	}
	return s.pool.explain(ctx, c.ID, err)
}

// await waits for the handler's result, until the handler is to be abandoned.
func (c *Call) await(ctx context.Context, result <-chan error) (returned bool, err error) {
	returned, err = resultBefore(result, ctx.Done())
	if returned {
		return true, err
	}
	returned, err = resultBefore(result, time.After(c.grace()))
	if returned || !c.leaseIsKept() {
		return returned, err
	}
	returned, err = resultBefore(result, c.Session.RenewalContext().Done())
	if returned || c.closing() {
		return returned, err
	}
	return resultBefore(result, time.After(Grace)) // a handler that runs a command kills it only now
}

// resultBefore returns a handler's result, unless limit is ready first.
func resultBefore[T struct{} | time.Time](result <-chan error, limit <-chan T) (returned bool, err error) {
	select {
	case err := <-result:
		return true, err
	case <-limit:
		return false, nil
	}
}

// leaseIsKept reports whether the session has ended, and the client still renews its lease.
func (c *Call) leaseIsKept() bool {
	return c.Session != nil && c.Session.Err() != nil && c.Session.RenewalContext().Err() == nil
}

// grace returns how long the handler has to return after its context has ended.
func (c *Call) grace() time.Duration {
	if c.Session == nil {
		return Grace
	}
	return max(Grace, c.Session.StopTime())
}

func (c *Call) closing() bool { return c.Session != nil && lifecycle.Closing(c.Session) }

// awaitEarlierCall waits until the slot may have another call. It returns the cause if ctx or the timeout ends first.
func (s *Slot) awaitEarlierCall(ctx context.Context, timeout time.Duration) error {
	s.pool.mu.Lock()
	returned := s.returned
	s.pool.mu.Unlock()
	if returned == nil {
		return nil
	}
	ctx = s.startTimeout(ctx, timeout)
	select {
	case <-returned:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// explain logs a panic, and adds a timeout to a handler's error.
func (p *Pool) explain(ctx context.Context, id string, err error) error {
	if err == nil {
		return nil
	}
	p.logPanic(id, err)
	if cause := context.Cause(ctx); errors.Is(cause, p.conf.ErrTimeout) && !errors.Is(err, p.conf.ErrTimeout) {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// logPanic logs a handler's result if that is a panic.
func (p *Pool) logPanic(id string, err error) {
	if panicked, ok := errors.AsType[*callback.PanicError](err); ok {
		p.conf.Log.Error("handler panicked", "id", id, "panic", fmt.Sprint(panicked.Value), "stack", string(panicked.Stack))
	}
}

// abandon counts and reports a call until its result arrives. The goroutine that waits for it ends with the handler's.
func (s *Slot) abandon(ctx context.Context, id string, result <-chan error) {
	conf := &s.pool.conf
	exhausted := s.add()
	conf.Log.Error("handler did not return after its context ended; it is abandoned and keeps its slot", "id", id, "cause", context.Cause(ctx))
	if exhausted {
		conf.Log.Error("abandoned handlers occupy every slot; no other work starts here until one returns or the process restarts", "slots", conf.Size)
	}
	_, end := conf.Hooks.Start(ctx, conf.Activity)
	s.pool.changed()
	go func() {
		err := <-result
		s.remove()
		s.pool.logPanic(id, err)
		conf.Log.Info("abandoned handler has returned", "id", id)
		if err == nil {
			end(hooks.Result{Outcome: hooks.OK})
		} else {
			end(hooks.Result{Outcome: hooks.Failed, Err: err})
		}
		s.pool.changed()
	}()
}

// add counts an abandoned call, and reports whether it has exhausted the pool.
func (s *Slot) add() bool {
	p := s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.abandoned++
	if s.abandoned++; s.abandoned == callsMax {
		s.returned = make(chan struct{})
		return false
	}
	p.hung++
	return p.hung == p.conf.Size
}

// remove undoes add.
func (s *Slot) remove() {
	p := s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.abandoned--
	if s.abandoned--; s.abandoned > 0 {
		close(s.returned)
		s.returned = nil
		return
	}
	if p.hung--; s.released {
		<-p.taken
	}
}

func (p *Pool) changed() {
	if p.conf.Changed != nil {
		p.conf.Changed()
	}
}

// Chain wraps a handler in middleware. The first is the outermost.
func Chain[H any, M ~func(H) H](handler H, middleware []M) H {
	for _, m := range slices.Backward(middleware) {
		handler = m(handler)
	}
	return handler
}
