package agent

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// enqueueCombined adds all the jobs of a caller's request or none, together with the caller's key, and returns their IDs.
// The jobs must have no unique key.
func (a *Agent) enqueueCombined(ctx context.Context, name, caller string, number uint64, items []queue.Item[[]byte]) ([]queue.ID, error) {
	request := combined.Request{Caller: caller, Number: number}
	if err := request.Check(); err != nil {
		return nil, errInvalid.errorf("%w", err)
	}
	if len(items) < 1 || len(items) > combined.JobsMax {
		return nil, errInvalid.errorf("the request has %d jobs; it must have 1 to %d", len(items), combined.JobsMax)
	}
	var ids []queue.ID
	err := a.useQueue(ctx, queueKey{name: name}, func(q *queue.Queue[[]byte]) (err error) {
		ids, err = q.EnqueueBatch(combined.WithRequest(ctx, request), items...)
		return enqueued(err)
	})
	return ids, err
}

// withRetry returns the context for an enqueue with an Idempotency-Key. If that is the key of a job in a combined request,
// the enqueue first settles the request.
func withRetry(ctx context.Context, idempotency string) context.Context {
	if job, ok := combined.ParseKey(idempotency); ok {
		return combined.WithRetry(ctx, job)
	}
	return ctx
}

// enqueued is [written] for an enqueue, which a caller's key can refuse.
func enqueued(err error) error {
	if errors.Is(err, combined.ErrOutOfTurn) {
		return errConflict.errorf("%w", err)
	}
	return written(err)
}
