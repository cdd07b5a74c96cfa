package batch_test

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// openUncounted opens the rig's queue with a client whose traffic is not counted.
func (r *rig) openUncounted() *queue.Queue[json.RawMessage] {
	c, _ := r.member.ClientWith(client.Config{Namespace: namespace})
	return must(queue.Open[json.RawMessage](r.ctx, c, "resize"))
}

func (r *rig) startDelayed(id string, n int) {
	jobs := items(n)
	with(jobs, queue.Delay(time.Hour))
	r.start(id, jobs...)
}

func TestCancelReadsNoOtherPayloads(t *testing.T) {
	for _, n := range []int{10, 100} { // looked up one by one, and found by a listing
		t.Run(strconv.Itoa(n), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				large := must(json.Marshal(strings.Repeat("x", 400_000)))
				other := r.openUncounted()
				must(other.Enqueue(r.ctx, large))
				must(other.Enqueue(r.ctx, large, queue.Delay(time.Hour)))
				r.background(func(ctx context.Context) error {
					return other.Run(ctx, func(ctx context.Context, _ *queue.Job[json.RawMessage]) error {
						<-ctx.Done()
						return ctx.Err()
					})
				})
				r.startDelayed("a", n)
				r.run()
				time.Sleep(3 * time.Second)

				r.traffic.Bytes.Store(0)
				require.NoError(t, r.set.Cancel(r.ctx, "a"))
				require.Equal(t, counts{failed: n}, countsOf(r.followUp().Status))
				require.Less(t, r.traffic.Bytes.Load(), int64(len(large)))
				stats := must(other.Stats(r.ctx))
				require.Equal(t, []int{1, 1}, []int{stats.Running, stats.Delayed})
			})
		})
	}
}

// Looking for one job that is gone reads the keys of all delayed jobs in its shard.
func TestLargeCancelListsTheQueueOnlyAFewTimes(t *testing.T) {
	const backlog = 1000
	inBubble(t, func(t *testing.T, r *rig) {
		reminder := queue.Item[int]{Opts: []queue.EnqueueOption{queue.Delay(time.Hour)}}
		for range backlog / 50 {
			must(r.q.EnqueueBatch(r.ctx, slices.Repeat([]queue.Item[int]{reminder}, 50)...))
		}
		r.startDelayed("a", 100)
		r.traffic.Keys.Store(0)
		require.NoError(t, r.set.Cancel(r.ctx, "a"))
		r.run()
		require.Equal(t, counts{failed: 100}, countsOf(r.followUp().Status))
		require.Less(t, r.traffic.Keys.Load(), int64(5*backlog))
	})
}
