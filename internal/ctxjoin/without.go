package ctxjoin

import (
	"context"
	"errors"
)

// This file lets a call that ends a handle's context be given that context, or one that derives from it.

// WithoutCancelFrom returns a context with the values, the deadline and the cancellation of ctx, except for a cancellation that
// comes from the end of handle. It recognizes that by its cause, so handle must end with a cause of its own.
func WithoutCancelFrom(ctx, handle context.Context) (context.Context, context.CancelFunc) {
	if ctx.Done() == nil {
		return ctx, func() {}
	}
	beyond, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	forward := func() {
		cause := context.Cause(ctx)
		if errors.Is(ctx.Err(), context.Canceled) && !errors.Is(cause, context.Cause(handle)) {
			cancel(cause)
		}
	}
	forward() // AfterFunc would report an earlier cancellation only later
	stopForwarding := context.AfterFunc(ctx, forward)
	stopTimer := func() {}
	if deadline, ok := ctx.Deadline(); ok {
		beyond, stopTimer = context.WithDeadline(beyond, deadline)
	}
	return beyond, func() {
		stopForwarding()
		stopTimer()
		cancel(nil)
	}
}
