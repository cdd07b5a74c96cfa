package queue_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestEstimateStats(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		q, err := queue.Open[int](ctx, servertest.One(t).Client(), "jobs", queue.WithShards(2))
		require.NoError(t, err)
		read := func() (exact, estimate queue.Stats, estimated bool) {
			exact, err := q.Stats(ctx)
			require.NoError(t, err)
			estimate, estimated, err = q.EstimateStats(ctx)
			require.NoError(t, err)
			return exact, estimate, estimated
		}
		for range 30 { // from few keys to more than are read
			_, err := q.EnqueueBatch(ctx, append(make([]queue.Item[int], 49), queue.Item[int]{Opts: []queue.EnqueueOption{queue.Delay(time.Hour)}})...)
			require.NoError(t, err)
			exact, estimate, estimated := read()
			require.False(t, estimated, "keys that hold one job each are counted")
			require.Equal(t, exact, estimate)
		}

		// The oldest keys, which hold one job each, must not stand for the chunks after them.
		p, err := q.Producer(queue.WithLinger(time.Hour))
		require.NoError(t, err)
		for range 100 {
			for i := range 5 * 64 {
				_, err := p.Send(ctx, i)
				require.NoError(t, err)
			}
			require.NoError(t, p.Flush(ctx))
		}
		require.NoError(t, p.Close(ctx))
		exact, estimate, estimated := read()
		require.True(t, estimated)
		require.InEpsilon(t, exact.Ready, estimate.Ready, 0.2)
		estimate.Ready = exact.Ready
		require.Equal(t, exact, estimate)
	})
}

// No process lives long enough for the periodic write of its last success.
func TestShortLivedWorkersThatBurySomeJobsAreNoStall(t *testing.T) {
	handle := func(_ context.Context, j *queue.Job[string]) error {
		if j.Value == "bad" {
			return queue.Discard(nil)
		}
		return nil
	}
	for name, lifetime := range map[string]time.Duration{"Run returns": 5 * time.Second, "Close ends Run": time.Hour} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				for _, value := range []string{"bad", "good", "bad"} {
					p := r.open()
					p.enqueue(value)
					ctx, cancel := context.WithTimeout(t.Context(), lifetime)
					time.AfterFunc(10*time.Second, func() { _ = p.client.Close() })
					_ = p.Run(ctx, handle) // fails if Close ends it
					cancel()
					bubble.Sleep(3 * time.Minute)
				}
				stats := r.open().stats()
				require.EqualValues(t, 2, stats.Dead)
				require.Zero(t, stats.StalledSince)
			})
		})
	}
}
