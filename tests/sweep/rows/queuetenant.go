package rows

import (
	"context"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

const subjectTenant = "ann"

var subjectLimits = queue.TenantLimits{Running: 7, PerSecond: 100, Burst: 10}

func tenantRows() []sweep.Row {
	enqueue := func(t queueTrial, op *sweep.Op) {
		op.Call = func(ctx context.Context) error {
			return errorOf(t.q.Enqueue(ctx, subjectJob, queue.Tenant(subjectTenant)))
		}
		op.Effects = t.count(func(in queue.Info) bool { return in.Tenant == subjectTenant })
		op.Interfere = t.limitOtherTenant
		op.Resolves = true
	}
	return append(tenantSettingRows(),
		queueRow("Queue.Enqueue/first tenant", enqueue),
		queueRow("Queue.Enqueue/later tenant", func(t queueTrial, op *sweep.Op) {
			require.NoError(t, t.q.SetTenantLimits(t.Ctx, subjectLimits))
			enqueue(t, op)
		}),
		queueRow("Queue.EnqueueTx/first tenant", func(t queueTrial, op *sweep.Op) {
			op.Call = func(ctx context.Context) error {
				return t.Client.Update(ctx, func(tx *client.Tx) error { return errorOf(t.q.EnqueueTx(tx, subjectJob, queue.Tenant(subjectTenant))) })
			}
			op.Effects = t.queued
		}),
		runRow("/forwarded tenant", func(t queueTrial) queue.ID {
			id := t.enqueue(subjectJob, queue.Tenant(subjectTenant))
			require.NoError(t, t.other.Reshard(t.Ctx, 1)) // so the job is not in the tenant's home
			require.NoError(t, t.other.SetTenantLimits(t.Ctx, subjectLimits))
			return id
		}))
}

// tenantSettingRows change limits and pauses. Each call is idempotent.
func tenantSettingRows() []sweep.Row {
	row := func(name string, complete func(queueTrial, *sweep.Op)) sweep.Row {
		return queueRow("Queue."+name, func(t queueTrial, op *sweep.Op) {
			complete(t, op)
			op.Repeat = op.Call
			op.Interfere = t.limitOtherTenant
		})
	}
	return []sweep.Row{
		row("SetTenantLimits", func(t queueTrial, op *sweep.Op) {
			op.Call = func(ctx context.Context) error { return t.q.SetTenantLimits(ctx, subjectLimits) }
			op.Effects = func() int { return sweep.Count(t.hasSubjectLimits()) }
			op.Resolves = true
		}),
		row("LimitTenant", func(t queueTrial, op *sweep.Op) {
			op.Call = func(ctx context.Context) error { return t.q.LimitTenant(ctx, subjectTenant, subjectLimits) }
			op.Effects = func() int { return sweep.Count(t.hasSubjectLimits()) }
			op.Resolves = true
		}),
		row("ResetTenantLimits", func(t queueTrial, op *sweep.Op) {
			require.NoError(t, t.other.LimitTenant(t.Ctx, subjectTenant, subjectLimits))
			op.Call = func(ctx context.Context) error { return t.q.ResetTenantLimits(ctx, subjectTenant) }
			op.Effects = func() int { return sweep.Count(!t.hasSubjectLimits()) }
			op.Resolves = true
		}),
		row("PauseTenant", func(t queueTrial, op *sweep.Op) {
			op.Call = func(ctx context.Context) error { return t.q.PauseTenant(ctx, subjectTenant) }
			op.Effects = func() int { return sweep.Count(t.has("m/n/")) }
		}),
		row("ResumeTenant", func(t queueTrial, op *sweep.Op) {
			require.NoError(t, t.other.PauseTenant(t.Ctx, subjectTenant))
			op.Call = func(ctx context.Context) error { return t.q.ResumeTenant(ctx, subjectTenant) }
			op.Effects = func() int { return sweep.Count(!t.has("m/n/")) }
		}),
	}
}

// limitOtherTenant changes the configuration.
func (t queueTrial) limitOtherTenant() {
	require.NoError(t, t.other.LimitTenant(t.Ctx, "other", queue.TenantLimits{Running: 1}))
}

// hasSubjectLimits reports whether the configuration has subjectLimits, for all tenants or for one.
func (t queueTrial) hasSubjectLimits() bool {
	config := t.Keys(queuePrefix + "m/config")
	return len(config) > 0 && strings.Contains(string(config[0].Value), `"running":7`)
}

// tenantJob is a queue with a ready job of a tenant that has limits.
type tenantJob struct {
	*jobQueue
	job queue.Info
}

func tenantReads() []sweep.Row {
	reads := calls[tenantJob]{
		"Queue.Tenants":    plain(tenantJob.Tenants),
		"Queue.WhyWaiting": func(ctx context.Context, j tenantJob) error { return errOf(j.WhyWaiting(ctx, j.job)) },
	}
	return reads.rows("queue.", func(t *sweep.Trial) tenantJob {
		q := queueTrial{Trial: t}.open(t.Client)
		require.NoError(t, q.SetTenantLimits(t.Ctx, subjectLimits))
		id, err := q.Enqueue(t.Ctx, subjectJob, queue.Tenant(subjectTenant))
		require.NoError(t, err)
		job, err := q.Get(t.Ctx, id)
		require.NoError(t, err)
		return tenantJob{q, job}
	})
}
