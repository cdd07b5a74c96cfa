// Package followups lets the agent deliver the follow-ups of a set of batches. The agent needs to learn when a completion is
// stored, which a handler of the set's Run cannot. Run still sweeps the set.
package followups

import "context"

// Mark returns the context for the handler of a batch's follow-up job. With it, a batch that the handler starts is a stage.
type Mark func(handling context.Context, batch, job string) context.Context

// Worker works on the queue of the follow-ups. The set is swept until it returns. ctx ends if the sweeping fails.
type Worker func(ctx context.Context, mark Mark) error

type key struct{}

// With returns a context with which a set's Run calls w in place of its own worker and handlers.
func With(ctx context.Context, w Worker) context.Context { return context.WithValue(ctx, key{}, w) }

// Of returns the worker of [With], or nil.
func Of(ctx context.Context) Worker {
	w, _ := ctx.Value(key{}).(Worker)
	return w
}
