package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Lock is a named distributed lock. It has no state of its own: all Lock values with the same name, in any process, are
// the same lock. It is safe for concurrent use.
type Lock struct {
	target *target
	once   *once // nil without OncePer
}

// New returns the named lock without contacting the cluster. If the name is invalid, every call returns [ErrName].
// With [WithBarging], every call returns [ErrOption].
func New(c *client.Client, name string, opts ...Option) *Lock {
	return &Lock{target: newTarget(c, lockRecipe, []string{name}, opts)}
}

// Name returns the lock's name.
func (l *Lock) Name() string { return l.target.names[0] }

// Acquire waits for the lock. Callers are served in the order in which their keys were created, and within a session in
// the order of their calls. It is a wait.
//
// ctx applies only to the wait: the lock is then held until it is released or lost. An Acquire that gives up leaves no
// key; a request still in flight is undone in the background. A waiter keeps its position through transient errors
// while its session lives. If an outage ends the client's default session, and is over before that session's lease could
// expire, the waiter joins the end of the queue, provided that the holders of all lost sessions
// finish within a quarter of the stop time.
//
// Errors include ctx's error, [ErrLost] if the session ended or the key was deleted, [ErrConflict], [ErrName],
// [ErrWouldDeadlock] if ctx ends with a hold of this lock (see [WithReentrant]) or a leadership of the same name,
// and [client.ErrLimit] if the client has no watches left.
func (l *Lock) Acquire(ctx context.Context) (*Held, error) {
	return l.take(ctx, true, l.target.acquire)
}

// TryAcquire takes the lock if it is free, and otherwise returns [ErrHeld]. It never waits in the queue. A lock that
// other goroutines of this process are waiting for is not free. In other respects it is like [Lock.Acquire]. It is a
// request.
func (l *Lock) TryAcquire(ctx context.Context) (*Held, error) {
	ctx, cancel := retry.Bounded(ctx, l.target.client)
	defer cancel()
	return l.take(ctx, false, l.target.try)
}

func (l *Lock) take(ctx context.Context, waits bool, acquire func(context.Context) (*hold, error)) (*Held, error) {
	h, err := l.target.observed(ctx, lockRecipe, waits, func(ctx context.Context) (*hold, error) {
		if l.once != nil {
			return l.once.acquire(ctx, acquire)
		}
		return acquire(ctx)
	})
	if err != nil {
		return nil, err
	}
	return &Held{h.handle(ctx, l.target)}, nil
}

// Do acquires the lock, calls fn, and releases the lock when fn returns. fn's context derives from ctx, carries the
// token (see [fence.FromContext]), and ends with a [*LostError] if the lock is lost. It is a wait.
//
// Do returns fn's error, joined with the error of a loss or a failed release. That error also matches
// [client.ErrUncertain], because fn has run; an error from before fn does not. The release is a request that also
// outlasts a cancellation of ctx; at ctx's deadline, Do leaves it to the background without an error. The release also
// continues in the background if ctx is canceled during a known outage. If fn panics or calls runtime.Goexit, Do
// releases the lock and lets the panic or exit continue.
//
// [client.Client.Close] ends fn's context and keeps the lock until fn has returned. A function that is still running one
// TTL after its context ended is logged.
func (l *Lock) Do(ctx context.Context, fn func(ctx context.Context, h *Held) error) error {
	h, err := l.Acquire(ctx)
	if err != nil {
		return err
	}
	started := false
	err = h.do(ctx, func(ctx context.Context) error {
		started = true
		return fn(ctx, h)
	})
	if !started && l.once != nil {
		l.once.forget(ctx, h.hold)
	}
	return err
}

// do calls fn with a context that stems from ctx and ends with the handle, and
// releases the handle when fn has returned.
func (h *handle) do(ctx context.Context, fn func(ctx context.Context) error) error {
	work, cancel := ctxjoin.WithCancelCause(h.hold.values(ctx), h.ctx)
	var failed, released error
	release := func() {
		cancel(context.Canceled)
		released = h.finish(ctx)
	}
	t, claim := h.hold.target, h.hold.claim
	held := holder.Hold{Session: claim.Session(), Kind: "lock", Name: t.title(), Release: release}
	if ended := holder.Call(work, held, func() { failed = fn(work) }); ended != nil {
		return t.wrap(t.lost(leasedkey.Loss{Token: claim.Token(), Reason: ended, At: time.Now()}))
	}
	if released == nil {
		return failed
	}
	if !errors.Is(released, client.ErrUncertain) { // unlike a loss before fn, it does not make a retry safe
		released = fmt.Errorf("%w: %w", client.ErrUncertain, released)
	}
	return errors.Join(failed, released)
}

// finish releases the handle at the end of Do. If the lock was valid, it is no failure that the deadline of ctx passes
// before the release is confirmed.
func (h *handle) finish(ctx context.Context) error {
	valid := h.Valid()
	releasing, cancel := lifecycle.Final(ctx, h.hold.target.client)
	defer cancel()
	err := h.release(releasing)
	if valid && lifecycle.Expired(ctx) && !errors.Is(err, ErrLost) {
		return nil
	}
	return err
}
