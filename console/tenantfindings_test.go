package console

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestBacklogOfAThrottledQueueIsReportedIfJobsThatCouldRunWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		now := time.Now()
		for oldest, reported := range map[time.Time]bool{{}: false, now.Add(-time.Second): false, now.Add(-2 * growthPeriod): true} {
			var r report
			r.addQueue(scope{link: link}, sampler.Queue{
				Name:  "q",
				Stats: queue.Stats{Ready: 500, Workers: make([]queue.Worker, 1), Throttled: true, Oldest: oldest},
				Depth: sampler.History{{At: now.Add(-growthPeriod), Value: 200}, {At: now, Value: 500}},
			}, errorSample{})
			require.Equal(t, reported, len(r.findings) > 0, "oldest job of %v: %v", oldest, findingLines(r.findings))
		}
	})
}

func TestJobsThatAreHeldBackRaiseNoFinding(t *testing.T) {
	t.Parallel()
	for name, hold := range map[string]func(context.Context, *queue.Queue[queue.Task]) error{
		"pause": func(ctx context.Context, q *queue.Queue[queue.Task]) error { return q.PauseTenant(ctx, "acme") },
		"limit": func(ctx context.Context, q *queue.Queue[queue.Task]) error {
			return q.SetTenantLimits(ctx, queue.TenantLimits{Running: 1})
		},
		"rate": func(ctx context.Context, q *queue.Queue[queue.Task]) error {
			return q.SetTenantLimits(ctx, queue.TenantLimits{PerSecond: 0.001})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				r := newQueueRig(t)
				require.NoError(t, hold(t.Context(), r.q))
				r.work(4, 41*time.Second)
				for range 13 {
					r.enqueueFor("acme", 20)
					time.Sleep(30 * time.Second)
					require.Empty(t, submatches(`runbook.md#(backlog|work-stalled)`, r.page("")))
				}
			})
		})
	}
}

func TestOnlyPausedTenantsNeedNoWorker(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		require.NoError(t, r.q.SetTenantLimits(t.Context(), queue.TenantLimits{Running: 1}))
		require.NoError(t, r.q.PauseTenant(t.Context(), "acme"))
		r.enqueueFor("acme", 2)
		time.Sleep(10 * time.Second)
		require.NotContains(t, r.page(""), "runbook.md#no-worker")

		r.enqueueFor("other", 1)
		time.Sleep(10 * time.Second)
		require.Contains(t, r.page(""), "runbook.md#no-worker")
	})
}
