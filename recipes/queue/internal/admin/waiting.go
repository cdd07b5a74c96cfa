package admin

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/client"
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
type Waiting struct {
	ID, State, Group string
	Create           int64 // the create revision of its item, which orders the jobs of a group
}

func (j Waiting) record() string {
	_, _, record, _ := schema.ParseJobID(j.ID)
	return record
}

// WhyWaiting returns a reason for each job that is ready, and "" for the others.
func (a *Admin) WhyWaiting(ctx context.Context, jobs []Waiting) ([]string, error) {
	reasons := make([]string, len(jobs))
	if !slices.ContainsFunc(jobs, func(j Waiting) bool { return j.State == Ready }) {
		return reasons, nil
	}
	v, err := readView(ctx, latestOf(a.store))
	if err != nil {
		return nil, err
	}
	e := newExplainer(v, jobs)
	if err := e.read(ctx, jobs); err != nil {
		return nil, err
	}
	for i, j := range jobs {
		if j.State == Ready {
			reasons[i] = e.reason(j)
		}
	}
	return reasons, nil
}

// explainer is one call of WhyWaiting.
type explainer struct {
	view       *view
	firstClaim map[string]*claim // by the group's name
	firstGiven map[string]int64  // by the group's name: the lowest Create among the caller's jobs that wait
	hasDelayed map[int]bool      // by the shard, if that was read
}

func newExplainer(v *view, jobs []Waiting) *explainer {
	e := &explainer{
		view:       v,
		firstClaim: oldestClaimOfEachGroup(v.claimsByAge),
		firstGiven: make(map[string]int64),
		hasDelayed: make(map[int]bool),
	}
	for _, j := range jobs {
		first, ok := e.firstGiven[j.Group]
		if (j.State == Ready || j.State == Delayed) && (!ok || j.Create < first) {
			e.firstGiven[j.Group] = j.Create
		}
	}
	return e
}

// read reads what the view lacks for the jobs that no other reason explains: their buckets, and whether the shards of their
// groups have delayed items.
func (e *explainer) read(ctx context.Context, jobs []Waiting) error {
	v := e.view
	var reads batch
	for _, j := range jobs {
		if j.State != Ready || e.reason(j) != WorkersBusy {
			continue
		}
		if tenant := schema.RecordTenant(j.record()); v.holds.hasRate(tenant) {
			v.holds.addBucket(&reads, tenant, v.atRevision())
		}
		shard := v.fleet.config.Home(j.Group)
		if _, added := e.hasDelayed[shard]; j.Group != "" && v.holds.hasFreeSlot && !added {
			e.hasDelayed[shard] = false
			reads.add(v.firstKeys(futureOf(shard, v.now), 1), func(page *client.GetResult) { e.hasDelayed[shard] = page.Count > 0 })
		}
	}
	return reads.send(ctx, v.client)
}

// reason returns the first reason that applies to a ready job.
func (e *explainer) reason(j Waiting) string {
	v := e.view
	tenant := schema.RecordTenant(j.record())
	switch {
	case v.fleet.paused:
		return QueuePaused
	case v.fleet.pausedTenants[tenant]:
		return TenantPaused
	case len(v.fleet.workers) == 0:
		return NoWorker
	case j.Group != "" && e.waitsForGroup(j):
		return GroupBusy
	case v.holds.isAtLimit(tenant):
		return TenantAtLimit
	case v.holds.isAtRate(tenant):
		return TenantAtRate
	}
	return WorkersBusy
}

// waitsForGroup reports whether an earlier job of a job's group has not ended. Only an item's value names its group, so
// the evidence is a claim (also a parked one), another of the caller's jobs, or that a worker with a free slot leaves the
// job alone while its shard has delayed items.
func (e *explainer) waitsForGroup(j Waiting) bool {
	if c := e.firstClaim[j.Group]; c != nil {
		return schema.Record(c.Key) != j.record()
	}
	return e.firstGiven[j.Group] < j.Create || e.hasDelayed[e.view.fleet.config.Home(j.Group)]
}
