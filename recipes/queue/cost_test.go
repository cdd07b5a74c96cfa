package queue_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// metered opens the queue with a new client, whose reads are counted.
func (r *rig) metered(opts ...queue.Option) (*queue.Queue[string], *fixture.Traffic) {
	traffic := new(fixture.Traffic)
	c, _ := r.ClientWith(traffic.Config())
	q, err := queue.Open[string](r.t.Context(), c, "q", opts...)
	require.NoError(r.t, err)
	return q, traffic
}

func TestMaxLengthListsNoChunksWhileThereIsRoom(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const chunks, size = 50, 64
		p := r.open()
		for range chunks {
			p.pack(make([]string, size)...)
		}
		q, traffic := r.metered(queue.WithMaxLength(chunks*size + 2))
		_, err := q.Enqueue(t.Context(), "")
		require.NoError(t, err)
		require.Less(t, traffic.Keys.Load(), int64(chunks/5))

		_, err = q.Enqueue(t.Context(), "")
		require.NoError(t, err, "the single job does not count as a chunk")
		_, err = q.Enqueue(t.Context(), "")
		require.ErrorIs(t, err, queue.ErrFull)
	})
}

func TestDelayedJobsOfAPackedQueueAreNotListed(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const batch, delayed, packed = 80, 9600, 40
		p := r.open(queue.WithShards(2))
		items := make([]queue.Item[string], batch)
		for i := range items { // groups fix the shards
			items[i].Opts = []queue.EnqueueOption{queue.Delay(time.Second), queue.Group(strconv.Itoa(i))}
		}
		for range delayed / batch {
			_, err := p.EnqueueBatch(t.Context(), items...)
			require.NoError(t, err)
		}
		for range packed / 2 {
			p.pack("", "")
		}
		q, traffic := r.metered(queue.WithMaxLength(delayed + packed + 1))
		_, err := q.Enqueue(t.Context(), "")
		require.NoError(t, err)
		require.Less(t, traffic.Keys.Load(), int64(delayed/3))
		_, err = q.Enqueue(t.Context(), "")
		require.ErrorIs(t, err, queue.ErrFull)

		r.Elapse(2 * time.Second)
		_, err = p.EnqueueBatch(t.Context(), items...)
		require.NoError(t, err)
		q, traffic = r.metered()
		stats, err := q.Stats(t.Context())
		require.NoError(t, err)
		require.Equal(t, delayed+packed+1, stats.Ready)
		require.Equal(t, batch, stats.Delayed)
		require.Less(t, traffic.Keys.Load(), int64(delayed/10))
	})
}

func TestStatsReadNoKeysOfReplacedJobs(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const replaced = 100
		p := r.open(queue.WithShards(1))
		for range 1 + replaced {
			p.enqueue("", queue.Unique("k"), queue.Replace(), queue.Delay(time.Hour))
		}
		q, traffic := r.metered()
		stats, _, err := q.EstimateStats(t.Context())
		require.NoError(t, err)
		require.Equal(t, 1, stats.Delayed)
		require.Less(t, traffic.Keys.Load(), int64(replaced/5))
	})
}
