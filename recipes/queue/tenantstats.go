package queue

import (
	"context"
	"time"
)

// TenantStats describes one tenant. Its jobs are counted as in [Stats].
type TenantStats struct {
	Name                    string
	Ready, Delayed, Running int
	Paused                  bool
	// Oldest is since when its oldest ready job has been waiting, also if a limit or a pause holds that job back. It is
	// zero if there is none.
	Oldest time.Time
	// Limits are those that apply to it. OwnLimits reports that they come from [Queue.LimitTenant].
	Limits    TenantLimits
	OwnLimits bool
}

// Tenants returns the tenants that have jobs, are paused or have limits of their own, sorted by name. Like [Queue.Stats], it
// counts at one revision if it can. It reads a few keys for each shard in which a tenant has jobs, and one or two of each
// tenant's jobs, however many there are. So call it on demand, and poll [Queue.EstimateStats]. It is a request.
func (q *core) Tenants(ctx context.Context) ([]TenantStats, error) {
	tenants, err := q.admin.Tenants(ctx)
	var out []TenantStats
	for _, t := range tenants {
		out = append(out, TenantStats{
			Name: t.Name, Ready: t.Ready, Delayed: t.Delayed, Running: t.Running, Paused: t.Paused, Oldest: t.Oldest,
			Limits: TenantLimits(t.Limits), OwnLimits: t.OwnLimits,
		})
	}
	return out, q.wrap("count the tenants of", err)
}
