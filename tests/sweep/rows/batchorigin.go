package rows

import (
	"context"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// earlierSet has the stage before that of the trial's set.
const earlierSet = "earlier"

// inHandler is the context of a call, with the values of a handler's context too.
type inHandler struct {
	context.Context
	handler context.Context
}

func (c inHandler) Value(key any) any {
	if v := c.Context.Value(key); v != nil {
		return v
	}
	return context.WithoutCancel(c.handler).Value(key)
}

// handlerContext returns the context that the handler of a job has had. The job is in a queue of its own.
func (t batchTrial) handlerContext() context.Context {
	q, err := queue.Open[string](t.Ctx, t.Other, "starter", queue.WithShards(1))
	require.NoError(t, err)
	require.NoError(t, errorOf(q.Enqueue(t.Ctx, "start")))
	deliveries, release, err := q.Receive(t.Ctx, 1)
	require.NoError(t, err)
	defer release()
	require.NoError(t, deliveries[0].Ack(t.Ctx))
	return deliveries[0].Context()
}

// followUpContext runs the batch of an earlier stage again, and returns the context that its follow-up has had.
func (t batchTrial) followUpContext() (handler context.Context) {
	first, err := batch.Open[string](t.Ctx, t.Other, earlierSet)
	require.NoError(t, err)
	require.NoError(t, first.Delete(t.Ctx, batchID))
	require.NoError(t, first.Create(t.Ctx, batchID, "data", func(*batch.Batch) error { return nil }))
	require.NoError(t, errorOf(first.Wait(t.Ctx, batchID)))
	ctx, stop := context.WithCancel(t.Ctx)
	defer stop()
	capture := func(ctx context.Context, _ *queue.Job[batch.Ended[string]]) error {
		handler = ctx
		stop()
		return nil
	}
	require.NoError(t, first.Run(ctx, batch.FollowUp[string]{OnSuccess: capture, OnFailure: capture}))
	return handler
}

// replaceStage gives startBatch an ID that has the ended stage of an earlier run.
func replaceStage(t batchTrial, op *sweep.Op) {
	require.NoError(t, startWith(inHandler{t.Ctx, t.followUpContext()}, t.otherSet, t.jobs.other))
	t.endAndFollow()
	startBatchIn(t.followUpContext(), t, op)
	op.Keeps = append(op.Keeps, layout.BatchPrefix(earlierSet))
	op.Works = func(ctx context.Context) error {
		if !t.status().Ended.IsZero() { // the earlier stage is still there, so the follow-up is retried
			if err := op.Call(ctx); err != nil {
				return err
			}
		}
		return t.works(ctx)
	}
}
