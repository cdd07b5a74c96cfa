package queue_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Guarantee of recipes/queue: Turns.
// Guarantee of docs/guarantees.md: Tenants.
func TestNewTenantPassesBacklogs(t *testing.T) {
	for name, c := range map[string]struct{ shards, limit int }{
		"spread":           {shards: 8},
		"with a limit":     {shards: 8, limit: 5},
		"one moving shard": {shards: 1, limit: 100},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(c.shards))
				require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{Running: c.limit}))
				for i := range 3 {
					p.sendBacklog(300, "50ms", queue.Tenant(fmt.Sprint("large", i)))
				}
				f := r.turnFleet()
				f.start(2, 4)
				first := f.observe(time.Second)
				for i := range 3 {
					assert.Greater(t, first.byTenant[fmt.Sprint("large", i)], len(first.starts)/8)
				}
				for i := range 5 {
					id := p.enqueue("job", queue.Tenant(fmt.Sprint("new", i)))
					require.NotZero(t, f.observe(150*time.Millisecond).startOf(id))
				}
			})
		})
	}
}

func TestTenantsGetEqualTurnsInAWorker(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(4))
		p.sendBacklog(400, "10ms", queue.Tenant("large"))
		r.Elapse(time.Minute)
		p.sendBacklog(50, "10ms")
		for i := range 50 {
			p.enqueue("10ms", queue.Group(fmt.Sprint(i)))
		}
		p.sendBacklog(100, "10ms", queue.Tenant("small"))
		f := r.turnFleet()
		f.start(1, 2)
		period := f.observe(time.Second)
		require.Greater(t, len(period.starts), 150)
		for _, tenant := range []string{"large", "small", ""} {
			assert.InDelta(t, len(period.starts)/3, period.byTenant[tenant], 6, "tenant %q", tenant)
		}
	})
}

func TestPackedJobsTakeATurnEach(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(4))
		p.pack(slices.Repeat([]string{"10ms"}, 1280)...)
		p.sendBacklog(640, "10ms", queue.Tenant("acme"))
		f := r.turnFleet()
		f.start(1, 8)
		period := f.observe(time.Second)
		require.Greater(t, len(period.starts), 600)
		require.InDelta(t, period.byTenant[""], period.byTenant["acme"], 2*64)
		require.Len(t, f.observe(2*time.Second).starts, 1280+640-len(period.starts), "alone, they wait for no turn")
	})
}

// Most jobs of such a chunk leave it before they start, and then take their own turns.
func TestLongPackedJobsTakeNoSecondTurn(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.pack(slices.Repeat([]string{"2s"}, 64)...)
		p.sendBacklog(64, "2s", queue.Tenant("acme"))
		f := r.turnFleet()
		f.start(1, 4)
		period := f.observe(19 * time.Second)
		require.Len(t, period.starts, 40)
		require.InDelta(t, 20, period.byTenant[""], 4)
	})
}

func TestLaterJobOwesNoTurnsForAChunk(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.enqueue("job", queue.Tenant("acme"))
		f := r.turnFleet()
		f.start(1, 1)
		p.pack(slices.Repeat([]string{"1ms"}, 64)...)
		require.Len(t, f.observe(time.Minute).starts, 65)

		p.sendBacklog(10, "1s", queue.Tenant("acme"))
		f.observe(1500 * time.Millisecond)
		id := p.enqueue("job")
		require.NotZero(t, f.observe(2*time.Second).startOf(id))
	})
}

func TestPriorityComesBeforeTurns(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2), queue.WithPriorities(2))
		p.sendBacklog(50, "50ms", queue.Tenant("patient"), queue.Priority(1))
		p.sendBacklog(50, "50ms", queue.Tenant("urgent"))
		f := r.turnFleet()
		f.start(1, 2)
		period := f.observe(time.Second)
		require.Greater(t, period.byTenant["urgent"], 30)
		require.Zero(t, period.byTenant["patient"])
	})
}

// Guarantee of recipes/queue: Turns.
func TestDelayedAndFailedJobsHoldNoJobOfTheirTenant(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p, acme := r.open(queue.WithShards(1)), queue.Tenant("acme")
		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{Running: 1}))
		p.sendBacklog(20, "job", acme, queue.Delay(2*time.Hour))
		p.enqueue("fail", acme)
		p.sendBacklog(30, "job", acme)
		f := r.turnFleet()
		f.start(2, 2)
		require.Len(t, f.observe(time.Minute).starts, 31)
		require.Len(t, f.observe(time.Hour).starts, 1, "the retry")
		require.Len(t, f.observe(time.Hour).starts, 21)
	})
}

// Guarantee of recipes/queue: Backlogs of tenants.
func TestWorkersDoNotReadATenantsBacklog(t *testing.T) {
	perStart := func(t *testing.T, backlog, limit int) (bytes int) {
		withRig(t, func(t *testing.T, r *rig) {
			p := r.open(queue.WithShards(4))
			require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{Running: limit}))
			p.sendBacklog(backlog, "50ms", queue.Tenant("ready"))
			p.sendBacklog(backlog, "50ms", queue.Tenant("delayed"), queue.Delay(time.Hour))
			f := r.turnFleet()
			f.start(4, 8)
			starts := len(f.observe(time.Second).starts)
			require.Greater(t, starts, 150)
			bytes = int(f.received.total.Load()) / starts
		})
		return bytes
	}
	for _, limit := range []int{0, 16} {
		t.Run(fmt.Sprint("limit ", limit), func(t *testing.T) {
			t.Parallel()
			small, large := perStart(t, 1000, limit), perStart(t, testrun.Size(4000, 10_000, 100_000), limit)
			t.Logf("%d and %d bytes for each start", small, large)
			require.Less(t, large, small*3/2)
			require.Less(t, large, 3000)
		})
	}
}

// One tenant's large payloads neither make the responses large, nor slow the other tenants.
func TestTenantWithLargePayloads(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const size, jobs = 256 << 10, 60
		p := r.open(queue.WithShards(1))
		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{PerSecond: 1000, Burst: 1000}))
		for i := range 6 {
			p.sendBacklog(jobs/6, strings.Repeat("x", size), queue.Tenant(fmt.Sprint("large", i)))
		}
		p.sendBacklog(200, "10ms", queue.Tenant("small"))
		f := r.turnFleet()
		f.start(1, 4)
		require.Len(t, f.observe(time.Second).starts, jobs+200)
		require.Less(t, f.received.total.Load(), int64(jobs*size*3/2))
		require.Less(t, f.received.largest, 10*size)
	})
}

// Each call of Receive is a new worker, which remembers no turns.
func TestReceiveServesEveryTenant(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2))
		for _, tenant := range []string{"first", "second"} {
			p.sendBacklog(50, "job", queue.Tenant(tenant))
			r.Elapse(time.Minute)
		}
		for range 40 { // each tenant's chance is a half
			got, release, err := p.Receive(t.Context(), 1)
			require.NoError(t, err)
			r.add(got[0].Tenant, 1)
			require.NoError(t, got[0].Ack(t.Context()))
			release()
		}
		require.Positive(t, r.count("first"))
		require.Positive(t, r.count("second"))
	})
}

func TestTenantsUrgentJobsTakeNoTurnFromItsOthers(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2), queue.WithPriorities(2))
		p.sendBacklog(100, "10ms", queue.Tenant("both"))
		p.sendBacklog(100, "10ms", queue.Tenant("patient"), queue.Priority(1))
		id := p.enqueue("10ms", queue.Tenant("both"), queue.Priority(1))
		f := r.turnFleet()
		f.open().work(f.handle, queue.WithConcurrency(1), queue.WithWeights(3, 1), queue.WithDrainTimeout(0))
		require.NotZero(t, f.observe(500*time.Millisecond).startOf(id))
	})
}

// Guarantee of recipes/queue: Turns.
func TestNewTenantGetsAnotherWorkersSlot(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(16))
		p.sendBacklog(400, "40s", queue.Tenant("large"))
		f := r.turnFleet()
		for range 8 { // so that a slot becomes free every 5 s
			f.start(1, 1)
			f.observe(5 * time.Second)
		}
		f.observe(42 * time.Second) // each worker has had a turn since the last has joined
		for i := range 5 {
			id := p.enqueue("job", queue.Tenant(fmt.Sprint("new", i)))
			period := f.observe(11 * time.Second)
			require.NotZero(t, period.startOf(id), "tenant %d was passed by %d jobs", i, len(period.starts))
		}
	})
}
