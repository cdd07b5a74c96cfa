// Package ctxjoin derives a context that ends with either of two others.
//
// The result has the values and the deadline of the parent only. It ends with the other context through
// [context.AfterFunc], so shortly after it, also if that one has ended already. As with package context, the caller must
// call cancel.
package ctxjoin

import "context"

// WithCancel returns a child of parent that is also canceled when other ends. Its cause is then [context.Canceled].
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
