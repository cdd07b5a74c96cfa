package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file adds tenants to the model.

// tenantSeeds is the first seed with which most jobs have a tenant.
const tenantSeeds = 1_000_000

func TestModelWithTenants(t *testing.T) {
	t.Parallel()
	var seen counts
	seeds := testrun.Size(8, 30, fullSeeds)
	for seed := range int64(seeds) {
		x := runSeed(tenantSeeds+seed, 0)
		require.Empty(t, x.failure, "seed %d", tenantSeeds+seed)
		seen.add(x.seen)
	}
	t.Logf("%d seeds, %+v", seeds, seen)
	require.Greater(t, seen.TenantStarts, 10*seeds)
}

// allowTenants gives some seeds a limit from the start. With the others, limits come and go.
func (x *sim) allowTenants(seed int64) {
	x.conf.Version = schema.TenantsVersion
	x.limited = seed%7 < 3
	if x.limited {
		x.conf.Limits.Running = 1 + int(seed%2)
	}
}

// changeLimits sets new limits for the queue, and for one tenant.
func (x *sim) changeLimits() {
	choices := []schema.TenantLimits{{}, {Running: 2}, {PerSecond: 20, Burst: 2}}
	x.conf.Limits = choices[x.r.Intn(len(choices))]
	x.conf.OwnLimits = map[string]schema.OwnLimits{schema.TenantHash("t0"): {TenantLimits: choices[x.r.Intn(len(choices))]}}
	x.configure()
}

// chooseTenant gives most jobs that are not packed a tenant, in place of their groups.
func (p *simWriter) chooseTenant(it *schema.Item) {
	if !p.conf.HasTenants() || it.Chunk > 0 || it.Group != "" && p.r.Intn(2) > 0 || p.r.Intn(4) == 0 {
		return
	}
	it.Group = ""
	it.Tenant = fmt.Sprint("t", p.r.Intn(1+p.r.Intn(6)))
}

// checkLimit checks how many jobs of a tenant run from its home shard, in workers that have not lost them.
func (w *simWorker) checkLimit(j Job) {
	tenant, shard := schema.TenantOf(j.claim.Key), j.claim.shard.number
	if tenant == "" {
		return
	}
	w.seen.TenantStarts++
	if !w.limited {
		return
	}
	if w.conf.Home(tenant) != shard {
		w.fail("job %s starts outside its tenant's home", j.Item().Job)
	}
	running := 0
	for _, other := range w.workers {
		for _, run := range other.jobs {
			c := run.j.claim
			if c.shard.number == shard && schema.TenantOf(c.Key) == tenant && w.isHeld(c) {
				running++
			}
		}
	}
	if running > w.conf.Limits.Running && w.sim.conf.Current(shard) {
		w.fail("%d jobs of tenant %s run at once", running, tenant)
	}
}

// isHeld reports whether a claim's item exists, and no other worker has adopted it.
func (x *sim) isHeld(c *claim) bool {
	_, exists := x.m[c.Key]
	return exists && x.m[c.shard.journal.key].Create == c.shard.journal.create
}
