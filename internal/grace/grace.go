// Package grace lets a command tell package lock that it needs longer to stop than its session's stop time. That time is part
// of the TTL, so it can be shorter than --grace. The holder of a broken lock still renews its lease, and can have it all.
package grace

import (
	"context"
	"time"
)

type key struct{}

// NewContext returns a context for acquiring a lock whose holder needs d to stop.
func NewContext(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, key{}, d)
}

// FromContext returns the duration given to NewContext, or zero.
func FromContext(ctx context.Context) time.Duration {
	d, _ := ctx.Value(key{}).(time.Duration)
	return d
}
