package admin

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// The reasons for which a ready job waits, as package queue exports them.
const (
	QueuePaused   = "queue-paused"
	TenantPaused  = "tenant-paused"
	NoWorker      = "no-worker"
	GroupBusy     = "group-busy"
	TenantAtLimit = "tenant-at-limit"
	TenantAtRate  = "tenant-at-rate"
	WorkersBusy   = "workers-busy"
)

// Waiting is what WhyWaiting needs of a job.
type Waiting struct{ ID, State, Group, Tenant string }

// WhyWaiting returns a reason for each job that is ready, and "" for the others.
func (a *Admin) WhyWaiting(ctx context.Context, jobs []Waiting) ([]string, error) {
	v, err := readView(ctx, latestOf(a.store))
	if err != nil {
		return nil, err
	}
	running := make(map[string]int)
	for key := range v.claims {
		running[schema.TenantOf(key)]++
	}
	groups := oldestClaimOfEachGroup(v.claimsByAge)
	reasons := make([]string, len(jobs))
	for i, j := range jobs {
		_, _, record, _ := schema.ParseJobID(j.ID)
		tenant := schema.RecordTenant(record)
		limits := v.fleet.config.LimitsOf(tenant)
		switch {
		case j.State != Ready:
		case v.fleet.paused:
			reasons[i] = QueuePaused
		case v.fleet.pausedTenants[tenant] != "":
			reasons[i] = TenantPaused
		case len(v.fleet.workers) == 0:
			reasons[i] = NoWorker
		case groups[j.Group] != nil && schema.Record(groups[j.Group].Key) != record:
			reasons[i] = GroupBusy
		case limits.Running > 0 && running[tenant] >= limits.Running:
			reasons[i] = TenantAtLimit
		case limits.PerSecond > 0:
			reasons[i] = TenantAtRate
		default:
			reasons[i] = WorkersBusy
		}
	}
	return reasons, nil
}
