// Package progress lets a command see how far a call that changes many jobs or dead letters has come.
//
// The recipes have no exported names for this. They find the counter in their context.
package progress

import (
	"context"
	"sync/atomic"
)

type counterKey struct{}

// With returns a context whose calls add the items that they have changed to done.
func With(ctx context.Context, done *atomic.Int64) context.Context {
	return context.WithValue(ctx, counterKey{}, done)
}

// Add counts n changed items, if ctx comes from [With].
func Add(ctx context.Context, n int) {
	if done, ok := ctx.Value(counterKey{}).(*atomic.Int64); ok {
		done.Add(int64(n))
	}
}
