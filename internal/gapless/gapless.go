// Package gapless lets the agent ask Subscribe and Match to account for every revision. Only the reader of a topic knows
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

// Accepted has, by topic, the revision up to which the caller knows that messages are trimmed. A subscription to a pattern
// skips those without ErrSlow. It cannot start after them, because other topics may still have older messages.
type Accepted map[string]int64

// Request returns a context whose subscriptions are gapless. accepted may be nil.
func Request(ctx context.Context, accepted Accepted) context.Context {
	return context.WithValue(ctx, contextKey{}, accepted)
}

// Requested reports whether ctx derives from [Request], and returns what was passed to that.
func Requested(ctx context.Context) (Accepted, bool) {
	accepted, ok := ctx.Value(contextKey{}).(Accepted)
	return accepted, ok
}
