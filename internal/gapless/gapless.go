// Package gapless lets the agent ask a topic's Subscribe to account for every revision. Only the reader of a topic knows
// whether trimmed revisions had messages that it has not yielded. A gapless subscription differs in three ways:
//
//   - Between messages it yields progress: a Msg with only an Offset, whose Index is [ProgressIndex]. No message up to that
//     offset is left to yield.
//   - After an offset that is trimmed, it reads the store's history, and may yield trimmed messages.
//   - It ends with pubsub.ErrSlow instead of skipping revisions that are trimmed.
//
// It must not be durable, or drop messages.
package gapless

import (
	"context"
	"math"
)

// ProgressIndex is the index of the last offset of a revision, which no message has.
const ProgressIndex uint64 = math.MaxUint64

type contextKey struct{}

// Request returns a context whose subscriptions are gapless.
func Request(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, true)
}

// Requested reports whether ctx derives from [Request].
func Requested(ctx context.Context) bool { return ctx.Value(contextKey{}) != nil }
