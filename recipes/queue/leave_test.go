package queue_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// The hook panics in the worker's upkeep, and again while the worker ends. The program recovers, so its session lives
// on, and a worker key that was left would keep the shards from the other workers.
func TestWorkerLeavesTheFleetAfterAPanicInAHook(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		panicking := hooks.Set{Drop: func(hooks.Drop) { panic("broken hook") }}
		c := fixture.NewClient(t, servertest.One(t).Endpoints(), client.Config{Hooks: panicking})
		defer func() { require.NoError(t, c.Close()) }()
		q, err := queue.Open[string](ctx, c, "jobs", queue.WithShards(1))
		require.NoError(t, err)
		_, err = q.Enqueue(ctx, "expires", queue.TTL(time.Second))
		require.NoError(t, err)
		time.Sleep(3 * time.Second)

		require.PanicsWithValue(t, "broken hook", func() {
			_ = q.Run(ctx, func(context.Context, *queue.Job[string]) error { return nil })
		})

		stats, err := q.Stats(ctx)
		require.NoError(t, err)
		require.Empty(t, stats.Workers)
	})
}
