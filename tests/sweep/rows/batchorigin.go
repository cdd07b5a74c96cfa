package rows

import (
	"context"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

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
