package ctxjoin

import (
	"context"
	"errors"
)

// WithoutCancelFrom returns a context with the values, the deadline and the cancellation of parent, except for a
// cancellation that parent inherits from other. An inherited cancellation is recognized by its cause, so other must end
// with a distinct cause, not with plain [context.Canceled].
//
// WithoutCancelFrom is for a call that itself ends other. For example, session.Close(session.Context()) first cancels the
// session's context, and then still has to revoke the lease.
func WithoutCancelFrom(parent, other context.Context) (context.Context, context.CancelFunc) {
	if parent.Done() == nil {
		return parent, func() {}
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	forward := func() {
		if !errors.Is(parent.Err(), context.Canceled) {
			return // parent is live, or has reached its deadline, for which ctx has its own timer
		}
		cause := context.Cause(parent) // only after Err: a parent that was live a moment earlier had no cause
		inherited := errors.Is(cause, context.Cause(other))
		if !inherited {
			cancel(cause)
		}
	}
	forward() // if parent is canceled already, cancel ctx before returning: AfterFunc is asynchronous
	stopForwarding := context.AfterFunc(parent, forward)
	stopTimer := func() {}
	if deadline, ok := parent.Deadline(); ok {
		ctx, stopTimer = context.WithDeadline(ctx, deadline)
	}
	return ctx, func() {
		stopForwarding()
		stopTimer()
		cancel(nil)
	}
}
