// Package retry has the recipes' ways to try again: [Loop] for long-running calls,
// [Always] for background work, [Do] for one request, and [While] for any other condition.
// It also has the errors of a caller that gives up: see [GaveUp] and [Wait].
package retry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
)

// MaxPause is the longest pause between two attempts.
const MaxPause = 500 * time.Millisecond

// steady is how long an attempt of Loop must last for the backoff to start over.
const steady = 10 * time.Second

var pauses = backoff.Policy{Min: 5 * time.Millisecond, Max: MaxPause}

// Loop calls attempt until it returns nil or a permanent error, or ctx ends. Each
// transient error (see [client.IsTransient]) is passed to trouble, which may be
// nil, and is followed by a pause. An attempt must start from scratch: get a
// session, read again.
//
// An error that is returned after ctx has ended is also ctx's error and cause.
func Loop(ctx context.Context, trouble func(error), attempt func() error) error {
	for n := 0; ; n++ {
		start := time.Now()
		err := attempt()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return withWhy(ctx, err)
		case !client.IsTransient(err):
			return err
		}
		if trouble != nil {
			trouble(err)
		}
		if time.Since(start) >= steady {
			n = 0
		}
		if !Pause(ctx, n) {
			return withWhy(ctx, err)
		}
	}
}

// Do repeats an idempotent request while it gets no response, until ctx ends. A
// response is returned to the caller even if it is transient, such as
// client.ErrNoSpace. The error is also client.ErrUncertain if an earlier attempt
// may have been applied.
func Do(ctx context.Context, request func() error) error {
	uncertain := false
	err := While(ctx, errclass.Outage.Has, func() error {
		err := request()
		uncertain = uncertain || errors.Is(err, client.ErrUncertain)
		return err
	})
	if err != nil && uncertain && !errors.Is(err, client.ErrUncertain) {
		return fmt.Errorf("%w: %w", client.ErrUncertain, err)
	}
	return err
}

// While repeats attempt, after a pause, while again holds for its error. If the end of ctx prevents
// a repetition, the error is also ctx's error and cause. Only an [errclass.Outage] of an attempt
// that outlasts ctx is returned as it is.
func While(ctx context.Context, again func(error) bool, attempt func() error) error {
	for n := 0; ; n++ {
		err := attempt()
		if err == nil || !again(err) {
			return err
		}
		if ctx.Err() != nil && errclass.Outage.Has(err) {
			return err
		}
		if !Pause(ctx, n) {
			return withWhy(ctx, err)
		}
	}
}

// NotApplied hides that the outcome of a preparatory write, such as a lease's grant, is uncertain. That would be
// mistaken for the outcome of the caller's operation, which was not applied.
func NotApplied(err error) error {
	if errors.Is(err, client.ErrUncertain) {
		return notApplied{err}
	}
	return err
}

// notApplied matches what its cause matches, with client.ErrUnavailable in place of client.ErrUncertain. An expired token
// does not match client.ErrUnauthenticated, which callers would take for wrong credentials.
type notApplied struct{ cause error }

func (e notApplied) Error() string {
	return "not applied, because an earlier step failed: " + e.cause.Error()
}

func (e notApplied) Is(target error) bool {
	if errors.Is(target, client.ErrUnauthenticated) && errors.Is(e.cause, errclass.ErrTokenExpired) {
		return false
	}
	return !errors.Is(target, client.ErrUncertain) && (errors.Is(target, client.ErrUnavailable) || errors.Is(e.cause, target))
}

// Bounded returns the context of a call that repeats requests but is not long-running: ctx with its own deadline, or
// with the client's RequestTimeout if it has none.
func Bounded(ctx context.Context, c *client.Client) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.RequestTimeout())
}

// Pause waits after failure n, counted from 0. It returns false if ctx ends first.
func Pause(ctx context.Context, n int) bool { return pauses.Wait(ctx, n) }

// withWhy adds to err why ctx is done, unless err says so.
func withWhy(ctx context.Context, err error) error {
	if errors.Is(err, ctx.Err()) && errors.Is(err, context.Cause(ctx)) {
		return err
	}
	return fmt.Errorf("%w: %w", Why(ctx), err)
}

// Why returns why ctx is done: its error, which says what kind of end it was, and
// its cause, where that is another one.
func Why(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if cause == nil || cause == err { //nolint:errorlint // it is that very value
		return err
	}
	return &ended{err, cause}
}

// GaveUp is [Unanswered] for a caller that has stopped waiting for work in the background.
// During an outage it adds why the client does not reach its cluster.
func GaveUp(ctx context.Context, c *client.Client) error {
	if trouble := c.Trouble(); trouble != nil {
		return fmt.Errorf("%w: %w", Unanswered(ctx), trouble)
	}
	return Unanswered(ctx)
}

// Unanswered is [Why] for a caller that was waiting for the cluster. At a deadline it also matches client.ErrUnavailable, as
// the error of every request does. If the caller is a wait, [Wait] then decides.
func Unanswered(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return unanswered{Why(ctx)}
	}
	return Why(ctx)
}

// unanswered is a deadline that also matches client.ErrUnavailable.
type unanswered struct{ error }

func (e unanswered) Unwrap() error        { return e.error }
func (e unanswered) Is(target error) bool { return target == client.ErrUnavailable }

// ended is the end of a context that has a cause of its own.
type ended struct{ err, cause error }

func (e *ended) Error() string   { return e.err.Error() + ": " + e.cause.Error() }
func (e *ended) Unwrap() []error { return []error{e.err, e.cause} }
