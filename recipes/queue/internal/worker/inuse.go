package worker

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/internal/overrun"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// InUseError is what the handler of a pulling worker returns when the job's context has ended while the caller has the job.
// It becomes [ErrReturned] when the caller has finished, or has had the session's stop time.
type InUseError struct {
	// Since is when the context ended.
	Since time.Time
	// Finished is closed when the caller gives the job up.
	Finished <-chan struct{}
}

// Error returns the text of [ErrReturned].
func (*InUseError) Error() string { return ErrReturned.Error() }

// Unwrap returns [ErrReturned].
func (*InUseError) Unwrap() error { return ErrReturned }

// deliver makes the call of a pulling worker. It waits for the caller outside the handler, because a delivery is a handle:
// one that is left unfinished does not hang, and delays Client.Close only for the stop time.
func (j *job) deliver(ctx context.Context, call attempt.Call) error {
	release, err := call.Session.Hold()
	if err != nil {
		return j.slot.Call(ctx, call) // which does not call the handler
	}
	err = j.slot.Call(ctx, call)
	if inUse, ok := errors.AsType[*InUseError](err); ok && !inUse.await(call.Session.StopTime()) {
		if call.Session.Err() != nil {
			return err // the session logs the holders that are not released
		}
		j.member.conf.Store.Subject().Log.Warn(overrun.Message, "id", call.ID, "stop_time", call.Session.StopTime())
	}
	release()
	return err
}

// await reports whether the caller finishes within the stop time.
func (e *InUseError) await(stopTime time.Duration) bool {
	select {
	case <-e.Finished:
	case <-time.After(stopTime - time.Since(e.Since)):
	}
	select { // both may have happened
	case <-e.Finished:
		return true
	default:
		return false
	}
}
