// Package queued lets another recipe spare a queue the reads that it does not need.
package queued

import "context"

type onlyKey struct{}

// Only returns a context with which a queue's Get finds only queued jobs and dead letters. Get then reads no progress,
// result or record, and needs no permission for them.
func Only(ctx context.Context) context.Context { return context.WithValue(ctx, onlyKey{}, true) }

// IsOnly reports whether ctx comes from [Only].
func IsOnly(ctx context.Context) bool { return ctx.Value(onlyKey{}) != nil }

type knownKey struct{}

// Known returns a context whose caller has seen that the queue is still the one that it has opened. A transaction with it
// stages jobs by a recent configuration, which its commit compares.
func Known(ctx context.Context) context.Context { return context.WithValue(ctx, knownKey{}, true) }

// IsKnown reports whether ctx comes from [Known].
func IsKnown(ctx context.Context) bool { return ctx.Value(knownKey{}) != nil }
