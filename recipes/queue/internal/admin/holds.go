package admin

import (
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file decides whether a tenant's ready jobs wait on purpose. Such a tenant is held, and its jobs count neither for
// Stats.Oldest nor for a stall.
//
// A paused tenant is held. A tenant with limits is held unless it lacks workers: while it is at its limit of running jobs
// or at its rate, or while a worker has a free slot. The last case covers the moment between two of its jobs.

// tokenGraceMax limits how long a tenant still counts as at its rate although its bucket has a token.
const tokenGraceMax = time.Minute

// holds has what decides whether tenants are held. Its maps are by the tenants' hashes.
type holds struct {
	fleet       fleet
	now         int64 // ms since 1970
	hasFreeSlot bool
	claimed     map[string]int           // the jobs that live workers run, or are about to
	buckets     map[string]schema.Bucket // those that were read
}

// newHolds takes claims on which estimateRunning has been called.
func newHolds(f fleet, claims []*claim, now int64) *holds {
	h := &holds{fleet: f, now: now, claimed: make(map[string]int), buckets: make(map[string]schema.Bucket)}
	freeSlots := make(map[string]int)
	for _, w := range f.workers {
		freeSlots[w.ID] = w.Concurrency - w.Abandoned
	}
	for _, c := range claims {
		worker := schema.Record(c.journal)
		if _, isLive := freeSlots[worker]; isLive && c.state(now) == Running {
			freeSlots[worker] -= c.running
			h.claimed[schema.TenantOf(c.Key)]++
		}
	}
	for _, free := range freeSlots {
		h.hasFreeSlot = h.hasFreeSlot || free > 0
	}
	return h
}

// isHeld reports whether a tenant is held. If that depends on a bucket which was not read, the tenant counts as held.
func (h *holds) isHeld(tenant string) bool {
	if !h.dependsOnBucket(tenant) {
		return h.isHeldAtAnyRate(tenant)
	}
	_, wasRead := h.buckets[tenant]
	return !wasRead || h.isAtRate(tenant)
}

// isHeldAtAnyRate reports whether a tenant is held, whatever its bucket has.
func (h *holds) isHeldAtAnyRate(tenant string) bool {
	return h.fleet.pausedTenants[tenant] || h.isAtLimit(tenant) || h.hasFreeSlot && h.fleet.config.IsLimited(tenant)
}

// dependsOnBucket reports whether isHeld needs a tenant's bucket.
func (h *holds) dependsOnBucket(tenant string) bool {
	return h.hasRate(tenant) && len(h.fleet.workers) > 0 && !h.isHeldAtAnyRate(tenant)
}

func (h *holds) hasRate(tenant string) bool { return h.fleet.config.LimitsOf(tenant).PerSecond > 0 }

// isAtLimit reports whether a tenant runs as many jobs as it may.
func (h *holds) isAtLimit(tenant string) bool {
	limit := h.fleet.config.LimitsOf(tenant).Running
	return limit > 0 && h.claimed[tenant] >= limit
}

// isAtRate reports whether a tenant uses up its rate. It takes a moment until a new token is used, so the tenant is at its
// rate until a token has been left for as long as the next one takes, or for tokenGraceMax.
func (h *holds) isAtRate(tenant string) bool {
	limits := h.fleet.config.LimitsOf(tenant)
	bucket := h.buckets[tenant]
	if limits.PerSecond == 0 || bucket == 0 {
		return false
	}
	grace := int64(min(1000/limits.PerSecond, float64(tokenGraceMax.Milliseconds())))
	return h.now < bucket.Clamp(limits, h.now).AllowsAt(limits)+grace
}

// addBucket adds the read of a tenant's bucket to a batch, unless it has been added before.
func (h *holds) addBucket(b *batch, tenant string, at client.GetOption) {
	if _, added := h.buckets[tenant]; added {
		return
	}
	h.buckets[tenant] = 0
	key := schema.BucketKey(h.fleet.config.Home(tenant), tenant)
	b.add(sharedread.Key(key, at), func(res *client.GetResult) {
		h.buckets[tenant] = schema.ParseBucket(firstOf(res).Value)
	})
}
