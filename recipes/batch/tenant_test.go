package batch_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestBatchOfATenantIsRetried(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		jobs := items(40)
		with(jobs, queue.Tenant("ann"))
		o := r.failBatch(jobs)
		require.Equal(t, counts{succeeded: 20, failed: 20}, r.counts("a"))

		require.NoError(t, r.q.SetTenantLimits(r.ctx, queue.TenantLimits{Running: 2}))
		o.repaired.Store(true)
		require.Equal(t, 20, must(r.set.Retry(r.ctx, "a")))
		require.NoError(t, r.followUp().Err())
		require.Len(t, o.successes(), 40)
	})
}

// The limit moves the jobs to the tenant's home, where their IDs must still lead.
func TestForwardedJobsOfABatchArePendingAndCanBeCanceled(t *testing.T) {
	for name, n := range map[string]int{"looked up": 10, "listed": 100} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				jobs := items(n)
				with(jobs, queue.Tenant("ann"))
				r.start("a", jobs...)
				require.NoError(t, r.q.SetTenantLimits(r.ctx, queue.TenantLimits{PerSecond: 1e-6}))
				r.run()
				r.work(succeed)
				r.member.Elapse(5 * time.Minute)
				require.Equal(t, counts{pending: n - 1, succeeded: 1}, r.counts("a"))

				require.NoError(t, r.set.Cancel(r.ctx, "a"))
				require.True(t, r.followUp().Canceled)
				require.Empty(t, r.keys("q/resize/i/"))
			})
		})
	}
}
