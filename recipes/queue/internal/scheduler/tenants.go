package scheduler

import (
	"maps"
	"math/bits"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file keeps the pauses, limits and rates of tenants (invariant 18).

// Times in seconds.
const (
	bucketMargin = 60      // for which a bucket is kept after it is full, since the clocks of its owners differ
	bucketTTLMax = 1 << 30 // within a server's limit for a lease
)

// tenants is what a worker has seen of the settings of the queue's tenants.
type tenants struct {
	conf   schema.Config
	paused map[string]bool
}

func (t *tenants) exist() bool { return t.conf.HasTenants() }

// isHome reports whether a shard is the one whose owner keeps a tenant's limits, while it has any.
func (t *tenants) isHome(shard int, tenant string) bool {
	return tenant != "" && t.conf.Home(tenant) == shard
}

// pauses reports whether a claim must not start. One whose start is announced does in any case (invariant 6).
func (t *tenants) pauses(c *claim) bool {
	return len(t.paused) > 0 && !c.announced && t.paused[schema.TenantOf(c.Key)]
}

// configureTenants takes the queue's configuration.
func (x *Scheduler) configureTenants(conf *schema.Config) {
	existed := x.env.tenants.exist()
	x.env.tenants.conf = *conf
	if !conf.HasTenants() {
		return
	}
	for _, s := range x.shards {
		if !existed {
			s.Restart(conf.Mod) // to search for lines; an idle shard would watch from its last item, however old that is
		}
		s.backlog.refreshTenants()
	}
}

// notePause takes a key below schema.PausedPrefix.
func (x *Scheduler) notePause(tenant string, paused bool) {
	if paused {
		x.env.tenants.paused[tenant] = true
	} else {
		delete(x.env.tenants.paused, tenant)
	}
	for _, s := range x.shards {
		s.backlog.refreshTenant(tenant)
	}
}

// refreshTenants is refreshTenant for all of them.
func (b *backlog) refreshTenants() {
	for _, tenant := range slices.Sorted(maps.Keys(b.byTenant)) {
		b.refreshTenant(tenant)
	}
}

// limitsOf returns the limits that this shard's owner keeps for a tenant.
func (b *backlog) limitsOf(tenant string) schema.TenantLimits {
	t := &b.env.tenants
	if !t.conf.IsLimited(tenant) || !t.isHome(b.shard, tenant) {
		return schema.TenantLimits{}
	}
	return t.conf.LimitsOf(tenant)
}

// limitsRunning reports whether another job of an item's tenant may have to wait for the item's end.
func (b *backlog) limitsRunning(key string) bool { return b.limitsOf(schema.TenantOf(key)).Running > 0 }

// headIsHome reports whether the most urgent claimable item is in its tenant's home. If the tenant has limits, or had some
// when its backlog was stored, it has no other shard from which to reach other workers.
func (b *backlog) headIsHome() bool {
	w := b.head()
	return w != nil && b.env.tenants.isHome(b.shard, schema.TenantOf(w.Key))
}

// isHeld reports whether a tenant is paused, or has as many claims as it may.
func (b *backlog) isHeld(tenant string) bool {
	limit := b.limitsOf(tenant).Running
	return b.env.tenants.paused[tenant] || limit > 0 && b.running[tenant] >= limit
}

// addRunning counts a claim of any worker.
func (b *backlog) addRunning(key string, n int) {
	tenant := schema.TenantOf(key)
	if tenant == "" {
		return
	}
	b.running[tenant] += n
	if b.running[tenant] == 0 {
		delete(b.running, tenant)
	}
	if b.limitsRunning(key) {
		b.refreshTenant(tenant)
	}
}

// rateAllowsAt returns from when a tenant's rate allows a claim, in ms since 1970.
func (b *backlog) rateAllowsAt(tenant string) int64 {
	bucket, used := b.buckets[tenant]
	limits := b.limitsOf(tenant)
	if !used || limits.PerSecond == 0 {
		return 0
	}
	b.buckets[tenant] = bucket.Clamp(limits, b.env.clock.now)
	return b.buckets[tenant].AllowsAt(limits)
}

// chargeTenant is called before a waiter is claimed. It takes a token of the tenant's rate, unless the job is not going to run.
func (s *Shard) chargeTenant(w *waiter) {
	b, tenant := &s.backlog, schema.TenantOf(w.Key)
	if tenant == "" {
		return
	}
	if !slices.ContainsFunc(s.journal.picked, func(c *claim) bool { return schema.TenantOf(c.Key) == tenant }) {
		s.journal.pickedOps++ // see guardTenants
	}
	limits := b.limitsOf(tenant)
	if limits.PerSecond > 0 && !s.expiresUnstarted(w) {
		b.buckets[tenant] = b.buckets[tenant].Take(limits, s.env.clock.now)
	}
}

// expiresUnstarted reports whether a waiter's TTL has passed, and nothing shows that the job has ever started.
func (s *Shard) expiresUnstarted(w *waiter) bool {
	if !w.Expired(s.env.clock.now) || s.backlog.parked[w.Key] != nil {
		return false
	}
	return s.env.memory.Retries(ItemID{Key: w.Key, Create: w.Create}) == nil
}

// guardTenants extends a write that adds claims. It makes the write fail if the worker has not seen a tenant's pause or the
// current limits. It also stores the tenants' buckets, so that the shard's next owner goes on with them.
func (s *Shard) guardTenants(added []*claim, t *schema.Txn) {
	var claimed []string
	for _, c := range added {
		if tenant := schema.TenantOf(c.Key); tenant != "" && !slices.Contains(claimed, tenant) {
			claimed = append(claimed, tenant)
		}
	}
	if len(claimed) == 0 {
		return
	}
	t.If = append(t.If, schema.ModIs(schema.ConfigKey, s.env.tenants.conf.Mod))
	for _, tenant := range claimed {
		t.If = append(t.If, schema.Missing(schema.PausedKey(tenant)))
		if s.backlog.limitsOf(tenant).PerSecond > 0 {
			t.Then = append(t.Then, s.backlog.putBucket(tenant))
		}
	}
}

// putBucket returns the write of a tenant's bucket. Its TTL is a power of two, so that few leases are needed.
func (b *backlog) putBucket(tenant string) schema.Op {
	bucket := b.buckets[tenant]
	seconds := max(0, bucket.FullAt()-b.env.clock.now)/1000 + bucketMargin
	ttl := min(bucketTTLMax, int64(1)<<bits.Len64(uint64(seconds)))
	return schema.Op{Kind: schema.OpPut, Key: schema.BucketKey(b.shard, tenant), Value: bucket.Encode(), TTL: ttl, Optional: true}
}

// loadBuckets takes the keys below schema.MarksOf.
func (b *backlog) loadBuckets(kvs []schema.KV) {
	prefix := schema.BucketsOf(b.shard)
	for _, kv := range kvs {
		if tenant, ok := strings.CutPrefix(kv.Key, prefix); ok {
			b.buckets[tenant] = max(b.buckets[tenant], schema.ParseBucket(kv.Value))
		}
	}
}

// forgetBuckets drops the buckets that are full.
func (b *backlog) forgetBuckets() {
	maps.DeleteFunc(b.buckets, func(_ string, bucket schema.Bucket) bool {
		return bucket.FullAt() < b.env.clock.now-1000*bucketMargin
	})
}
