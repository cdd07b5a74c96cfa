package worker

import (
	"context"
	"errors"
	"time"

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
	if release, err := call.Session.Hold(); err == nil { // otherwise the handler is not called
		defer release()
	}
	err := j.slot.Call(ctx, call)
	if inUse, ok := errors.AsType[*InUseError](err); ok {
		select {
		case <-inUse.Finished:
		case <-time.After(call.Session.StopTime() - time.Since(inUse.Since)):
		}
	}
	return err
}
