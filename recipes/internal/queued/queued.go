// Package queued lets another recipe ask a queue only whether it has a job.
package queued

import "context"

type onlyKey struct{}

// Only returns a context with which a queue's Get finds only queued jobs and dead letters. Get then reads no progress,
// result or record, and needs no permission for them.
func Only(ctx context.Context) context.Context { return context.WithValue(ctx, onlyKey{}, true) }

// IsOnly reports whether ctx comes from [Only].
func IsOnly(ctx context.Context) bool { return ctx.Value(onlyKey{}) != nil }
