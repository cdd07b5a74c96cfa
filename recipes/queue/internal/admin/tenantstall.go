package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file has what the jobs of tenants add to Stats.Oldest and to a stall.
//
// The time that a job has waited for a pause or a limit is not stored. So a tenant's running job is pending only since
// its start, and it stands for the tenant's ready jobs. Failures count as those of other jobs do, unless the tenant is
// paused: a job that has failed since the last success stays pending, even while a limit delays its retry.

// readOldestOfTenants returns the oldest ready jobs of the tenants that are not held. The same request reads
// schema.SuccessKey, so that the number of requests does not depend on whether there is such a job.
func readOldestOfTenants(ctx context.Context, v *view) (jobs []Job, success client.KV, _ error) {
	var oldest oldestItems
	for _, l := range v.tenants.lines {
		if !v.holds.isHeld(l.tenant()) {
			oldest.consider(v, l)
		}
	}
	var reads batch
	reads.add(sharedread.Key(schema.SuccessKey, v.atRevision()), func(res *client.GetResult) { success = firstOf(res) })
	for _, item := range oldest.list() {
		// Without a fixed revision the item may have ended. The next one of its line then takes its place.
		first := sharedread.Range(item.Key, store.Below(schema.LineOf(item.Key)).End, client.Limit(1), v.atRevision())
		reads.add(first.OfPayload(), func(res *client.GetResult) {
			if len(res.KVs) > 0 && schema.DueTime(res.KVs[0].Key) <= v.now {
				jobs = append(jobs, v.jobWithoutPayload(res.KVs[0]))
			}
		})
	}
	err := reads.send(ctx, v.client)
	return jobs, success, err
}

// tenantRetries returns the keys of some items that may be retries of tenants that are not paused: the delayed ones that
// are due first, and the oldest due ones that were written after the last success.
func (f *stallFinder) tenantRetries(success client.Revision) []string {
	if f.stats.Moved == 0 {
		return nil
	}
	var due, delayed []string
	for _, l := range f.view.tenants.lines {
		if !schema.IsDue(l.prefix) || f.view.fleet.pausedTenants[l.tenant()] {
			continue
		}
		for _, kv := range l.firstReady {
			if kv.CreateRevision > success && f.view.claims[kv.Key] == nil {
				due = append(due, kv.Key)
			}
		}
		for _, kv := range l.firstDelayed {
			delayed = append(delayed, kv.Key)
		}
	}
	return slices.Concat(dueFirst(due), dueFirst(delayed))
}

// dueFirst returns the stallSample keys with the earliest due times.
func dueFirst(keys []string) []string {
	slices.SortStableFunc(keys, func(a, b string) int { return cmp.Compare(schema.DueTime(a), schema.DueTime(b)) })
	return keys[:min(len(keys), stallSample)]
}

// tenantsWork describes the sampled jobs of tenants for attempt.StalledSince.
func (f *stallFinder) tenantsWork(sample []Job, success client.Revision) (pending []attempt.Pending) {
	v := f.view
	isServed := make(map[string]bool) // the tenant runs a job that is pending only since its start
	var waiting []Job
	for _, j := range sample {
		if j.claim == nil || j.claim.running == 0 {
			waiting = append(waiting, j)
			continue
		}
		work := f.workOf(j)
		started := time.UnixMilli(cmp.Or(j.Started, v.now))
		isPromptRetry := j.Postponed > 0 && started.Sub(j.readySince()) < attempt.StallAfter
		if !isPromptRetry && j.claim.Crashes == 0 {
			work.Since = started
			work.Postponed = time.Time{}
			isServed[schema.TenantOf(j.Key)] = true
		}
		pending = append(pending, work)
	}
	for _, j := range waiting {
		tenant := schema.TenantOf(j.Key)
		isFailing := j.Postponed > 0 && j.Create > int64(success)
		couldRun := !v.holds.isHeld(tenant) && !isServed[tenant]
		if !v.fleet.pausedTenants[tenant] && (j.Due > v.now || isFailing || couldRun) {
			pending = append(pending, f.workOf(j))
		}
	}
	return pending
}

// readAllStarts fills the cache of setStarted with one scan, so that the requests do not depend on which workers the
// tenants' turns have spread the sample over.
func readAllStarts(ctx context.Context, v *view, cache map[string]map[string]int64) error {
	for _, w := range v.fleet.workers {
		cache[w.ID] = nil
	}
	for kv, err := range v.reader.Values(ctx, store.Below(schema.StartsKey(""))) {
		if err != nil {
			return err
		}
		var starts map[string]int64
		_ = json.Unmarshal(kv.Value, &starts) // a damaged value has no starts
		cache[schema.Record(kv.Key)] = starts
	}
	return nil
}
