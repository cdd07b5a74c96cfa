package queue_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Callers that take turns in two groups would need two transactions for each round. How many callers are back in time
// depends on the scheduler, so the test requires only less than that.
func TestCallersInALoopShareOneTransaction(t *testing.T) {
	const callers, rounds = 16, 40
	withRig(t, func(t *testing.T, r *rig) {
		p := r.openWithBatchHook(func(int, func()) bool {
			r.Elapse(time.Millisecond)
			return true
		})
		var wg sync.WaitGroup
		for range callers {
			wg.Go(func() {
				for range rounds {
					assert.NoError(t, errorOf(p.Enqueue(t.Context(), "plain")))
				}
			})
		}
		wg.Wait()
		require.Equal(t, callers*rounds, p.stats().Ready)
		require.Less(t, r.count("batches"), 2*rounds-rounds/8)
	})
}

// Slow jobs in one shard start one after the other, because the shard must move to each idle worker.
func TestStagedJobsTakeEightShardsInTurn(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		tx := p.client.Begin(t.Context())
		shards := make(map[queue.ID]bool)
		for i := range 40 {
			id, err := p.EnqueueTx(tx, "staged")
			require.NoError(t, err)
			shards[id[:len("0000")]] = true
			require.Len(t, shards, min(i+1, 8))
		}
	})
}

// Consecutive jobs that end together are deleted as one range, which must spare a job that is still running among them.
func TestCompletionsSpareAJobBetweenThem(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		items := make([]queue.Item[string], 20)
		items[7].Value = "slow"
		ids, err := p.EnqueueBatch(t.Context(), items...)
		require.NoError(t, err)
		stop := p.work(func(ctx context.Context, j *queue.Job[string]) error {
			if j.Value == "slow" {
				<-ctx.Done()
			}
			return ctx.Err()
		}, queue.WithConcurrency(len(items)), queue.WithDrainTimeout(time.Second))
		defer stop()
		r.Elapse(time.Second)
		require.Equal(t, []queue.ID{ids[7]}, p.listIDs(queue.Filter{}))
	})
}

func TestStagingSeesAQueueThatWasJustCreatedAgain(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		_, err := p.EnqueueTx(p.client.Begin(t.Context()), "never committed")
		require.NoError(t, err)
		require.NoError(t, queue.Delete(t.Context(), p.client, "q"))
		r.open(queue.WithPriorities(3))
		tx := p.client.Begin(t.Context())
		_, err = p.EnqueueTx(tx, "last", queue.Priority(2))
		require.NoError(t, err)
		_, err = tx.Commit(t.Context())
		require.NoError(t, err)
	})
}
