package queue_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// addBacklogs enqueues so many jobs for each tenant.
func (p *process) addBacklogs(tenants []string, jobs int, opts ...queue.EnqueueOption) {
	var items []queue.Item[string]
	for _, name := range tenants {
		item := queue.Item[string]{Opts: append([]queue.EnqueueOption{queue.Tenant(name)}, opts...)}
		items = append(items, slices.Repeat([]queue.Item[string]{item}, jobs)...)
	}
	for batch := range slices.Chunk(items, 50) {
		_, err := p.EnqueueBatch(p.rig.t.Context(), batch...)
		require.NoError(p.rig.t, err)
	}
}

func (p *process) addBacklog(tenant string, jobs int, opts ...queue.EnqueueOption) {
	p.addBacklogs([]string{tenant}, jobs, opts...)
}

func numberedTenants(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("tenant-", i))
	}
	return names
}

// occupy starts a worker whose handlers run until the test ends.
func (p *process) occupy(slots int) {
	p.work(untilStopped, queue.WithConcurrency(slots), queue.WithDrainTimeout(time.Millisecond))
}

func (p *process) estimate() (_ queue.Stats, estimated bool) {
	stats, estimated, err := p.EstimateStats(p.rig.t.Context())
	require.NoError(p.rig.t, err)
	return stats, estimated
}

func TestTenantsAreCountedExactly(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx := t.Context()
		p := r.open(queue.WithShards(4), queue.WithPriorities(2))
		limits := queue.TenantLimits{Running: 2}
		require.NoError(t, p.SetTenantLimits(ctx, limits))
		require.NoError(t, p.LimitTenant(ctx, "exempt", queue.TenantLimits{}))
		require.NoError(t, p.PauseTenant(ctx, "idle\xff"))
		require.NoError(t, p.PauseTenant(ctx, "paused"))
		began := time.UnixMilli(time.Now().UnixMilli())
		p.addBacklog("busy", 30)
		p.addBacklog("busy", 3, queue.Delay(time.Hour))
		p.addBacklog("later", 2, queue.Delay(time.Hour))
		p.addBacklog("paused", 4, queue.Delay(time.Second))
		p.addBacklog("running", 1)
		p.enqueue("", queue.Delay(time.Hour))
		p.occupy(8)
		r.Elapse(time.Minute)
		p.addBacklog("paused", 5, queue.Priority(1))

		want := []queue.TenantStats{
			{Name: "busy", Ready: 28, Delayed: 3, Running: 2, Oldest: began, Limits: limits},
			{Name: "exempt", OwnLimits: true},
			{Name: "idle\xff", Paused: true, Limits: limits},
			{Name: "later", Delayed: 2, Limits: limits},
			{Name: "paused", Ready: 9, Paused: true, Oldest: began.Add(time.Second), Limits: limits},
			{Name: "running", Running: 1, Limits: limits},
		}
		got, err := p.Tenants(ctx)
		require.NoError(t, err)
		require.Len(t, got, len(want))
		for i := range want {
			require.WithinDuration(t, want[i].Oldest, got[i].Oldest, 500*time.Millisecond, want[i].Name)
			want[i].Oldest = got[i].Oldest
		}
		require.Equal(t, want, got)
		stats := p.stats()
		require.Equal(t, []int{37, 6, 3, 2}, []int{stats.Ready, stats.Delayed, stats.Running, stats.PausedTenants})
		require.True(t, stats.Throttled)
		require.Equal(t, map[string]queue.TenantLimits{"exempt": {}}, stats.OwnLimits)

		compacting := r.openIntercepted(func(_ any, send func() error) error {
			err := send()
			if ctx.Err() != nil { // the client is being closed
				return err
			}
			put, putErr := p.client.Put(ctx, "unrelated", nil)
			require.NoError(t, putErr)
			require.NoError(t, p.client.Compact(ctx, put.Revision))
			return err
		})
		got, err = compacting.Tenants(ctx)
		require.NoError(t, err)
		require.Equal(t, want, got, "while history is compacted")
	})
}

func TestTenantsReadsLittleOfABacklog(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2))
		p.addBacklogs(numberedTenants(3), 500)
		q, traffic := r.metered()
		tenants, err := q.Tenants(t.Context())
		require.NoError(t, err)
		require.Len(t, tenants, 3)
		require.Less(t, traffic.Keys.Load(), int64(100))
	})
}

func TestStatsCountsManySmallTenantsWithFewRequests(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2))
		names := numberedTenants(2000)
		p.addBacklogs(names, 1)
		p.addBacklogs(names, 1, queue.Delay(time.Second))
		p.addBacklogs(names[:500], 3, queue.Delay(time.Hour))
		p.addBacklog("large", 700)
		r.Elapse(time.Minute)
		q, traffic := r.metered()
		stats, err := q.Stats(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int{4700, 1500}, []int{stats.Ready, stats.Delayed})
		require.Less(t, traffic.Requests.Load(), int64(35), "a read for each line would take over 50")
	})
}

func TestTenantsReadsLargePayloadsInPages(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const tenants, size = 24, 900 << 10
		p := r.open()
		for _, name := range numberedTenants(tenants) {
			p.enqueue(strings.Repeat("x", size), queue.Tenant(name))
		}
		q := r.openWith(grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(9 * size)))
		got, err := q.Tenants(t.Context())
		require.NoError(t, err)
		require.Len(t, got, tenants)
	})
}

// pollingCase is the state of a queue whose requests are counted.
type pollingCase struct {
	delay           time.Duration
	limits          queue.TenantLimits
	workers, paused bool
}

// requests returns those of EstimateStats and of EstimateCounts, and checks their counts.
func (c pollingCase) requests(t *testing.T, tenants, jobs int) (ofStats, ofCounts int64) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx := t.Context()
		p := r.open()
		require.NoError(t, p.SetTenantLimits(ctx, c.limits))
		names := numberedTenants(tenants)
		p.addBacklogs(names, jobs, queue.Delay(c.delay))
		if c.paused {
			for _, name := range names[:tenants/5] {
				require.NoError(t, p.PauseTenant(ctx, name))
			}
		}
		if c.workers {
			p.occupy(80)
		}
		r.Elapse(5 * time.Second)
		exact := p.stats()
		q, traffic := r.metered()
		count := func(read func(context.Context) (queue.Stats, bool, error)) int64 {
			before := traffic.Requests.Load()
			stats, _, err := read(ctx)
			require.NoError(t, err)
			require.Equal(t, []int{exact.Ready, exact.Delayed, exact.Running}, []int{stats.Ready, stats.Delayed, stats.Running})
			return traffic.Requests.Load() - before
		}
		ofStats = count(q.EstimateStats)
		ofCounts = count(q.EstimateCounts)
	})
	return ofStats, ofCounts
}

func TestEstimatesSendNoMoreRequestsForManyTenants(t *testing.T) {
	for name, c := range map[string]pollingCase{
		"ready":   {},
		"delayed": {delay: time.Hour},
		"due":     {delay: time.Second, workers: true},
		"paused":  {paused: true},
		"limit":   {limits: queue.TenantLimits{Running: 1}, workers: true},
		"rate":    {limits: queue.TenantLimits{PerSecond: 0.01}, workers: true},
	} {
		t.Run(name, func(t *testing.T) {
			manyStats, manyCounts := c.requests(t, testrun.Size(1200, 10_000, 10_000), 1)
			const tooManyToList = 5 // a queue with fewer jobs is listed, which takes a request less
			for _, jobs := range []int{tooManyToList, testrun.Size(60, 500, 500)} {
				fewStats, fewCounts := c.requests(t, 20, jobs)
				t.Logf("%d and %d requests; with 20 tenants of %d jobs, %d and %d", manyStats, manyCounts, jobs, fewStats, fewCounts)
				require.LessOrEqual(t, manyStats, fewStats)
				require.LessOrEqual(t, manyCounts, fewCounts)
			}
		})
	}
}

func TestEstimateDividesTenantsJobsByASample(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(4))
		names := numberedTenants(600)
		p.addBacklogs(names, 2)
		stats, estimated := p.estimate()
		require.False(t, estimated, "jobs without a due time are counted")
		require.Equal(t, p.stats().Ready, stats.Ready)

		p.addBacklogs(names, 1, queue.Delay(time.Second))
		p.addBacklogs(names, 1, queue.Delay(time.Hour))
		r.Elapse(time.Minute)
		stats, estimated = p.estimate()
		require.True(t, estimated)
		require.Equal(t, 2400, stats.Ready+stats.Delayed)
		require.InEpsilon(t, 600, stats.Delayed, 0.4)
	})
}

func TestEstimateFindsAnOldBacklogBehindHeldTenants(t *testing.T) {
	names := numberedTenants(8)
	for _, free := range names[:4] {
		withRig(t, func(t *testing.T, r *rig) {
			p := r.open(queue.WithShards(4))
			for _, name := range names {
				if name != free {
					require.NoError(t, p.PauseTenant(t.Context(), name))
					p.addBacklog(name, 160)
				}
			}
			stats, _ := p.estimate()
			require.Zero(t, stats.Oldest)

			r.Elapse(time.Second)
			id := p.enqueue("", queue.Tenant(free))
			r.Elapse(time.Minute)
			stats, _ = p.estimate()
			require.Equal(t, p.get(id).Enqueued, stats.Oldest, free)
		})
	}
}
