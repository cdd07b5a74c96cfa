package queue_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// cancelSome adds n jobs to the record, a page for each, without a worker.
func (p *process) cancelSome(n int) (ids []queue.ID) {
	for range n {
		id := p.enqueue("job")
		require.NoError(p.rig.t, p.Cancel(p.rig.t.Context(), id))
		ids = append(ids, id)
	}
	return ids
}

func TestStatsDescribeTheRecord(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		require.Zero(t, p.stats().KeepJobs)
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
		p.cancelSome(3)

		all := []queue.Stats{p.stats()}
		for _, estimate := range []func(context.Context) (queue.Stats, bool, error){p.EstimateStats, p.EstimateCounts} {
			stats, _, err := estimate(t.Context())
			require.NoError(t, err)
			all = append(all, stats)
		}
		for _, stats := range all {
			require.Equal(t, 3, stats.Finished)
			require.Equal(t, time.Hour, stats.KeepAge)
			require.Equal(t, 100, stats.KeepJobs)
		}
	})
}
