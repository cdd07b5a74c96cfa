package queue_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (p *process) whyWaiting(id queue.ID) queue.WaitReason {
	reasons, err := p.WhyWaiting(p.rig.t.Context(), p.get(id))
	require.NoError(p.rig.t, err)
	return reasons[0]
}

func TestWhyWaitingGivesTheFirstReason(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx := t.Context()
		p := r.open()
		require.NoError(t, p.LimitTenant(ctx, "limit", queue.TenantLimits{Running: 1}))
		require.NoError(t, p.LimitTenant(ctx, "slow", queue.TenantLimits{PerSecond: 0.001}))
		require.NoError(t, p.LimitTenant(ctx, "fast", queue.TenantLimits{PerSecond: 100}))
		require.NoError(t, p.PauseTenant(ctx, "paused"))
		paused := p.enqueue("", queue.Tenant("paused"))
		first := p.enqueue("", queue.Tenant("limit"))
		p.enqueue("", queue.Tenant("slow"))
		p.enqueue("", queue.Tenant("fast"))
		p.enqueue("", queue.Group("g"))

		require.NoError(t, p.Pause(ctx))
		require.Equal(t, queue.QueuePaused, p.whyWaiting(paused))
		require.NoError(t, p.Resume(ctx))
		require.Equal(t, queue.TenantPaused, p.whyWaiting(paused))
		require.Equal(t, queue.NoWorker, p.whyWaiting(first))

		p.occupy(4)
		r.Elapse(10 * time.Second)
		require.Empty(t, p.whyWaiting(first), "it runs")
		require.Equal(t, queue.TenantAtLimit, p.whyWaiting(p.enqueue("", queue.Tenant("limit"))))
		require.Equal(t, queue.TenantAtRate, p.whyWaiting(p.enqueue("", queue.Tenant("slow"))))
		require.Equal(t, queue.GroupBusy, p.whyWaiting(p.enqueue("", queue.Group("g"))))
		fast := p.enqueue("", queue.Tenant("fast"))
		plain := p.enqueue("")
		r.Elapse(10 * time.Second)
		require.Equal(t, queue.WorkersBusy, p.whyWaiting(fast), "its bucket has a token")
		require.Equal(t, queue.WorkersBusy, p.whyWaiting(plain))
	})
}

func TestWhyWaitingKnowsOfAGroupsEarlierJob(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		p.enqueue("", queue.Group("parked"))
		p.enqueue("", queue.Group("delayed"), queue.Delay(time.Hour))
		ids := []queue.ID{p.enqueue("", queue.Group("parked")), p.enqueue("", queue.Group("delayed"))}
		p.work(func(context.Context, *queue.Job[string]) error { return queue.Snooze(time.Hour) })
		r.Elapse(10 * time.Second)
		for _, id := range ids {
			require.Equal(t, queue.GroupBusy, p.whyWaiting(id))
		}
	})
}

func TestWhyWaitingSendsNoRequestWithoutAReadyJob(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		delayed := p.get(p.enqueue("", queue.Delay(time.Hour)))
		q, traffic := r.metered()
		before := traffic.Requests.Load()
		reasons, err := q.WhyWaiting(t.Context(), delayed)
		require.NoError(t, err)
		require.Equal(t, []queue.WaitReason{""}, reasons)
		require.Equal(t, before, traffic.Requests.Load())
	})
}
