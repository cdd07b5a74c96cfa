package attempt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// routineRepeats is how often a job or message may meet a conflict or a leader change before that is a warning.
const routineRepeats = 4

var (
	// ErrHandled is the error of a transaction for a message that has already had its commit.
	ErrHandled = errors.New("message is already handled; it commits at most once")
	// errUnfinished is the refusal of a transaction whose function has panicked, or is still running.
	errUnfinished = errors.New("transaction did not finish")
)

// Repeats reports the calls and commits of one consumer that are repeated without counting an attempt. It is safe for
// concurrent use.
type Repeats struct{ Consumer report.Subject }

// Report reports that a job or message is repeated for the nth time.
func (r *Repeats) Report(id string, n int, cause error) {
	const message = "repeating without counting an attempt"
	if n <= routineRepeats && (errors.Is(cause, client.ErrConflict) || errclass.Outage.Has(cause)) {
		r.Consumer.Routine(message, cause, "id", id, "repeats", n)
		return
	}
	r.Consumer.Warn(message, cause, "id", id, "repeats", n)
}

// AwaitSpace calls commit again while the store is full, and reports each refusal to repeated. It returns the last
// result of commit, also when ctx ends.
func AwaitSpace(ctx context.Context, repeated func(error), commit func() error) error {
	full := func(err error) bool {
		if !errors.Is(err, client.ErrNoSpace) {
			return false
		}
		repeated(err)
		return true
	}
	return retry.While(ctx, full, commit)
}

// TxFunc is a handler's function for a transaction.
type TxFunc = func(*client.Tx) error

// Refusal remembers why a delivery's transaction did not commit, since the handler may ignore the error. The zero value
// has none. It is safe for concurrent use.
type Refusal struct {
	mu  sync.Mutex // protects err
	err error
}

// Err returns the value for Result.Refused.
func (r *Refusal) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Set replaces the refusal.
func (r *Refusal) Set(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

// begin records that a transaction has not finished, and returns the previous refusal.
func (r *Refusal) begin() (previous error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	previous = r.err
	r.err = errUnfinished
	return previous
}

// staging is what Track knows about the recipes' calls in one run of a transaction.
type staging struct{ failed bool }

// StagingFailed records that a recipe could not add its write to a transaction. An error that the transaction's function
// returns afterwards is a refusal, however the function has wrapped or replaced it.
func StagingFailed(tx *client.Tx) { client.TxLocal[staging](tx).failed = true }

// Track passes a handler's function to update, which runs it in a transaction, and records the outcome. An error that
// the function has made itself is no refusal, nor is the failure of its own guard: the handler may ignore them to skip
// the message.
func (r *Refusal) Track(fn TxFunc, update func(TxFunc) error) error {
	earlier := r.begin()
	var own error
	succeeded := false // the function has returned nil, so an error is that of the commit
	err := update(func(tx *client.Tx) error {
		own = nil
		ctx := tx.Context()
		if ctx.Err() != nil { // a request would fail as it does in an outage, which counts no attempt
			return retry.Why(ctx)
		}
		err := callback.Checked(fn(tx))
		succeeded = err == nil
		if ctx.Err() != nil {
			return cmp.Or(err, retry.Why(ctx))
		}
		if !fromStore(err) && !client.TxLocal[staging](tx).failed {
			own = err
		}
		return err
	})
	switch {
	case err == nil:
		r.Set(nil)
	case own != nil, succeeded && ownGuardFailed(err), errors.Is(err, ErrHandled):
		r.Set(earlier)
	default:
		r.Set(fmt.Errorf("transaction did not commit: %w", err))
	}
	return err
}

// holdError is the client's error for a guard that has failed while a hold was lost. See [client.Compare.AsHold].
type holdError interface {
	error
	HoldLost()
}

// ownGuardFailed reports whether a guard of the handler has failed, and all its holds were intact. Consumers report the
// failure of their guards with other errors.
func ownGuardFailed(err error) bool {
	_, holdLost := errors.AsType[holdError](err)
	return errors.Is(err, client.ErrGuardFailed) && !holdLost
}

// fromStore reports whether err is that of a request, such as a read of a transaction.
func fromStore(err error) bool {
	_, ok := errors.AsType[*client.Error](err)
	return ok || client.IsTransient(err)
}
