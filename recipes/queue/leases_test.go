package queue_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestOpensShareOneFailureReport(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const requests = 5
		member := fixture.Start(t)
		ctx, c := t.Context(), member.Client()
		for i := range requests {
			q, err := queue.Open[int](ctx, c, "jobs", queue.WithShards(1), queue.WithMaxAttempts(1))
			require.NoError(t, err)
			_, err = q.Enqueue(ctx, i)
			require.NoError(t, err)
			got, release, err := q.Receive(ctx, 1)
			require.NoError(t, err)
			require.NoError(t, got[0].Finish(ctx, errors.New("failed")))
			release()
		}
		member.Elapse(2 * time.Second)
		reports, err := c.Get(ctx, "q/jobs/"+schema.TallyPrefix, client.Prefix())
		require.NoError(t, err)
		require.Len(t, reports.KVs, 1)
		require.Contains(t, string(reports.KVs[0].Value), `"failed":5`)
	})
}

// A host whose clock was ahead has fired a tick and died. Renewals stretch its hold as changes of the leader do.
func TestCronOutlastsAStretchedHold(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const ttl = 10 * time.Second
		member := fixture.Start(t)
		ctx, c := t.Context(), member.Client()
		q, err := queue.Open[int](ctx, c, "jobs", queue.WithShards(1))
		require.NoError(t, err)
		hold, err := c.Grant(ctx, ttl)
		require.NoError(t, err)
		future := schema.Bound(time.Now().AddDate(1, 0, 0).UnixMilli())
		_, err = c.Namespace("q/jobs/").Txn().Then(
			client.OpPut(schema.CronKey("e"), []byte(future)), client.OpPut(schema.CronHoldKey("e"), nil, client.WithLease(hold.ID)),
		).Commit(ctx)
		require.NoError(t, err)

		var wg sync.WaitGroup
		defer wg.Wait()
		running, stop := context.WithCancel(ctx)
		defer stop()
		wg.Go(func() {
			assert.NoError(t, q.Cron(running, queue.Cron[int]{Name: "e", Schedule: "@every 1s", Job: func(time.Time) int { return 0 }}))
		})
		for _, fired := range []bool{false, true} {
			member.Elapse(ttl * 3 / 4)
			_, err = c.KeepAliveOnce(ctx, hold.ID)
			require.NoError(t, err)
			stats, err := q.Stats(ctx)
			require.NoError(t, err)
			require.Equal(t, fired, stats.Ready > 0)
		}
	})
}
