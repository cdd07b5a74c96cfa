package queue_test

import (
	"context"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestListingTakesNoRequestForEachRunningJob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const n = 300
		ctx, stop := context.WithCancel(t.Context())
		member := fixture.Start(t)
		q, err := queue.Open[int](ctx, member.Client(), "q")
		require.NoError(t, err)
		var want []queue.ID
		for items := range slices.Chunk(make([]queue.Item[int], n), 50) {
			ids, err := q.EnqueueBatch(ctx, items...)
			require.NoError(t, err)
			want = append(want, ids...)
		}
		var started, worker sync.WaitGroup
		started.Add(n)
		block := func(context.Context, *queue.Job[int]) error {
			started.Done()
			<-ctx.Done()
			return nil
		}
		worker.Go(func() { _ = q.Run(ctx, block, queue.WithConcurrency(n)) })
		defer worker.Wait()
		defer stop()
		started.Wait()

		var traffic fixture.Traffic
		counted, _ := member.ClientWith(traffic.Config())
		listed, err := queue.Open[int](ctx, counted, "q")
		require.NoError(t, err)
		traffic.Requests.Store(0)
		var got []queue.ID
		for in, err := range listed.Items(ctx, queue.Filter{State: queue.Running}) {
			require.NoError(t, err)
			got = append(got, in.ID)
		}
		require.ElementsMatch(t, want, got)
		require.LessOrEqual(t, traffic.Requests.Load(), int64(15))
	})
}
