package holder

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
)

// Verdict is what the result of a function means for Run.
type Verdict uint8

// The verdicts. Run continues after all but Failed.
const (
	// Done means that the function has returned nil by itself.
	Done Verdict = iota
	// Interrupted means that the hold was lost, or that the function was told to stop.
	Interrupted
	// Transient means that the function has returned a transient error of the client.
	Transient
	// Failed means that the function has returned any other error.
	Failed
)

// Claim is the lock or leadership under which a function has run.
type Claim interface {
	Valid() bool
	Key() string
	Txn() *client.GuardedTxn
}

// Result is how a call of Run's function has ended.
type Result struct {
	Verdict Verdict
	// Err is the function's error, as from callback.Checked.
	Err error
	// Noteworthy is set if Err says more than that the context or the hold has ended. Run must return or log it.
	Noteworthy bool
}

// Judge judges the error of a function that has just returned. ctx is the function's context, and errLost is the recipe's
// sentinel for a loss.
func Judge(ctx context.Context, c Claim, errLost, err error) Result {
	err = callback.Checked(err)
	var ends []error // what the function reports if it has only noticed an end
	if ctx.Err() != nil {
		ends = append(ends, ctx.Err(), context.Cause(ctx))
	}
	// A guarded transaction can fail before the context ends. The error may also be that of another hold.
	if !c.Valid() || errors.Is(err, errLost) && ctx.Err() == nil && !confirm(ctx, c) {
		ends = append(ends, errLost)
	}
	r := Result{Verdict: Failed, Err: err, Noteworthy: err != nil && !isOnly(err, ends)}
	switch {
	case len(ends) > 0:
		r.Verdict = Interrupted
	case err == nil:
		r.Verdict = Done
	case client.IsTransient(err):
		r.Verdict = Transient
	}
	return r
}

// Noteworthy reports whether a function's error says more than that its context has ended.
func Noteworthy(ctx context.Context, err error) bool {
	return err != nil && !isOnly(err, []error{ctx.Err(), context.Cause(ctx)})
}

// confirm reports whether the cluster says that the claim is held.
func confirm(ctx context.Context, c Claim) bool {
	_, err := c.Txn().Then(client.OpGet(c.Key(), client.CountOnly())).Commit(ctx)
	return err == nil
}

// isOnly reports whether err matches one of the targets. Of joined errors, each must.
func isOnly(err error, targets []error) bool {
	_, request := err.(*client.Error)                 //nolint:errorlint // it wraps its classes, not other failures
	joined, ok := err.(interface{ Unwrap() []error }) // only the outermost error
	if ok && !request {
		return !slices.ContainsFunc(joined.Unwrap(), func(err error) bool { return !isOnly(err, targets) })
	}
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

const (
	// A call has ended quickly if it lasted less than quickCall, or failed within quickFailure.
	quickCall    = time.Second
	quickFailure = 30 * time.Second
	// quickCallsLogged is the number of quick calls in a row that is logged.
	quickCallsLogged = 5
)

var pauses = backoff.Policy{Min: 10 * time.Millisecond, Max: 5 * time.Second}

// Pace spaces the calls of one Run's function. One goroutine at a time may use it.
type Pace struct {
	// Log has the attribute that names the hold.
	Log   *slog.Logger
	quick int // calls in a row
}

// Wait pauses after a call that has failed or ended quickly, and longer for each quick one in a row. It returns early if
// ctx ends.
func (p *Pace) Wait(ctx context.Context, verdict Verdict, lasted time.Duration) {
	failed := verdict == Transient || verdict == Failed
	if lasted < quickCall || failed && lasted < quickFailure {
		p.quick++
	} else {
		p.quick = 0
	}
	if p.quick == quickCallsLogged && verdict == Done {
		p.Log.Warn("function keeps returning at once, and is called again after a pause; it should work until its context ends")
	}
	if p.quick > 0 || failed {
		pauses.Wait(ctx, p.quick-1)
	}
}
