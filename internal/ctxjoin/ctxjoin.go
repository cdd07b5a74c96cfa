// Package ctxjoin derives a context from two others. The result has the values and the deadline of the parent only. The
// other context changes when the result is canceled:
//
//   - [WithCancel] and [WithCancelCause] add the other context's cancellation.
//   - [WithoutCancelFrom] removes the other context's cancellation.
//
// As with package context, the caller must call cancel.
package ctxjoin

import "context"

// WithCancel returns a child of parent that is also canceled when other ends. Its cause is then [context.Canceled].
// The cancellation comes through [context.AfterFunc], so it is asynchronous, even if other has ended already.
func WithCancel(parent, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	stop := context.AfterFunc(other, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// WithCancelCause is like [WithCancel], but passes on the cause of other.
func WithCancelCause(parent, other context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	return ctx, func(cause error) {
		stop()
		cancel(cause)
	}
}
