package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// obstaclePoll is how often an expired wait looks for an obstacle while it finds none.
const obstaclePoll = 20 * time.Millisecond

// errWaited matches the error of a wait that took too long.
var errWaited = errors.New("the wait timed out")

// blockedError names the other clients that a call waits for. Locks have lock.HeldError for that.
type blockedError string

func (e blockedError) Error() string { return string(e) }

func blockedf(format string, args ...any) error { return blockedError(fmt.Sprintf(format, args...)) }

func isBlocked(err error) bool {
	return errors.As(err, new(blockedError)) || errors.Is(err, lock.ErrHeld)
}

// expiredError ends a wait. It matches errWaited and the obstacle, which is nil if none was found.
type expiredError struct {
	wait     time.Duration
	obstacle error
}

func (e *expiredError) Error() string {
	if e.obstacle == nil {
		return fmt.Sprintf("%v after %s", errWaited, e.wait)
	}
	return fmt.Sprintf("%v after %s: %v", errWaited, e.wait, e.obstacle)
}

func (e *expiredError) Is(target error) bool { return errors.Is(errWaited, target) }

func (e *expiredError) Unwrap() error { return e.obstacle }

// explainExpiry reduces the error of a call that a waitLimit ended to the obstacle. Other errors are not changed.
func explainExpiry(err error) error {
	var expired *expiredError
	if errors.As(err, &expired) && expired.obstacle != nil {
		return expired
	}
	return err
}

// waitLimit is --wait. It limits the wait for other clients, not for responses: once it has expired, a call ends as soon
// as there is an obstacle, and has --timeout to succeed while there is none. So --wait=0 gets what is free.
type waitLimit struct {
	wait, timeout time.Duration
	deadline      time.Time
	// obstacle returns what the call waits for (see isBlocked), the error of reading that, or nil.
	obstacle func(context.Context) error
}

// limitWait returns a limit that counts from now.
func (a *app) limitWait(wait time.Duration, obstacle func(context.Context) error) waitLimit {
	return waitLimit{wait: wait, timeout: a.Timeout, deadline: time.Now().Add(wait), obstacle: obstacle}
}

// expiry returns the error that ends a wait. One that no wait could resolve, such as an invalid name, is no timeout.
func (l waitLimit) expiry(obstacle error) error {
	if obstacle == nil || isBlocked(obstacle) || errclass.Retryable.Has(obstacle) {
		return &expiredError{l.wait, obstacle}
	}
	return obstacle
}

// start calls giveUp when the wait is to end; before it returns, if that is at once. stop may be
// called repeatedly, and reports that giveUp was not called and will not be.
func (l waitLimit) start(ctx context.Context, giveUp context.CancelCauseFunc) (stop func() bool) {
	if time.Until(l.deadline) <= 0 {
		reading, cancel := context.WithTimeout(ctx, l.timeout)
		defer cancel()
		if err := l.obstacle(reading); err != nil {
			giveUp(l.expiry(err))
			return func() bool { return false }
		}
	}
	running, cancel := context.WithCancel(ctx)
	done, expired := make(chan struct{}), false // expired is readable once done is closed
	go func() {
		defer close(done)
		if err := l.awaitObstacle(running); running.Err() == nil {
			expired = true
			giveUp(l.expiry(err))
		}
	}()
	return func() bool {
		cancel()
		<-done
		return !expired
	}
}

// awaitObstacle returns the first obstacle after the deadline, or nil if there is none within the timeout.
func (l waitLimit) awaitObstacle(ctx context.Context) error {
	for pause := time.Until(l.deadline); time.Since(l.deadline) < l.timeout; pause = obstaclePoll {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil
		}
		reading, cancel := context.WithTimeout(ctx, l.timeout)
		err := l.obstacle(reading)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitWithin calls wait within a limit. It does not call it if the limit has expired and there is an obstacle.
func awaitWithin[T any](ctx context.Context, l waitLimit, wait func(context.Context) (T, error)) (result T, err error) {
	// The limit ends the call sooner. Without a deadline, a request would give up after --timeout, in the middle of the wait.
	ctx, cancel := context.WithDeadlineCause(ctx, l.deadline.Add(l.timeout).Add(l.timeout), l.expiry(nil))
	defer cancel()
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	defer l.start(ctx, giveUp)()
	if err = context.Cause(ctx); err == nil {
		result, err = wait(ctx)
	}
	return result, explainExpiry(err)
}

// acquire gets a lock, a read-write lock or permits within --try and --wait. If another client is in the way, the error
// names it and matches lock.ErrHeld.
func acquire[H any](
	ctx context.Context, a *app, c *client.Client, name string, o lockOptions, try, wait func(context.Context) (H, error),
) (H, error) {
	wait = throughOutages(a, name, wait)
	if !o.try && !o.bounded {
		if _, err := c.Session(ctx); err != nil { // a cluster that is down at the start is an error, not a reason to wait
			var none H
			return none, err
		}
		return wait(ctx)
	}
	var refusal error
	limit := a.limitWait(o.wait, func(ctx context.Context) error { return lockObstacle(ctx, c, name, o, refusal) })
	trying, cancel := context.WithTimeout(ctx, max(o.wait, a.Timeout))
	defer cancel()
	held, refusal := try(trying)
	switch {
	case refusal == nil, ctx.Err() != nil:
	case o.wait > 0 && trying.Err() != nil:
		refusal = limit.expiry(refusal)
	case o.wait > 0 && (errors.Is(refusal, lock.ErrHeld) || client.IsTransient(refusal)):
		return awaitWithin(ctx, limit, wait)
	case errors.Is(refusal, lock.ErrHeld): // it may name a waiter, or only a key
		if err := limit.obstacle(trying); errors.Is(err, lock.ErrHeld) {
			refusal = err
		}
	}
	return held, refusal
}

// throughOutages makes wait join the wait queue again when an outage has outlasted its session.
func throughOutages[H any](a *app, name string, wait func(context.Context) (H, error)) func(context.Context) (H, error) {
	return func(ctx context.Context) (H, error) {
		for {
			held, err := wait(ctx)
			session, ended := errors.AsType[*client.SessionError](err)
			if !ended || !errors.Is(session.Reason, client.ErrSessionExpired) || ctx.Err() != nil {
				return held, err
			}
			a.Notef("%v; waiting for %q again", session, name)
		}
	}
}

// lockObstacle returns what keeps this client from a lock now. refusal is the error of an earlier try.
func lockObstacle(ctx context.Context, c *client.Client, name string, o lockOptions, refusal error) error {
	var earlier *lock.HeldError
	if errors.As(refusal, &earlier) && earlier.Paused {
		return refusal
	}
	session, err := c.Session(ctx)
	if err != nil {
		return err
	}
	info, err := lock.Inspect(ctx, c, name)
	if err != nil {
		return err
	}
	first := slices.ContainsFunc(info.Holders, func(h lock.Contender) bool { return h.Lease == session.ID() })
	switch n := len(info.Holders); {
	case first && o.delay > 0:
		return &lock.HeldError{Name: name, Delayed: true}
	case n == 0 && earlier == nil: // such as a full store
		return refusal
	case first, n == 0:
		return nil
	case n > 1:
		return fmt.Errorf("%w, and by %d more", &lock.HeldError{Name: name, Holder: info.Holders[0]}, n-1)
	}
	return &lock.HeldError{Name: name, Holder: info.Holders[0]}
}
