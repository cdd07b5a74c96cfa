package queue_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// Guarantee of recipes/queue: Limits of tenants.
func TestTenantsLimitHoldsInAllWorkersTogether(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(4))
		p.sendBacklog(100, "1s", queue.Tenant("acme"))
		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{Running: 5}))
		f := r.turnFleet()
		stop := f.start(4, 2)
		period := f.observe(5 * time.Second)
		require.Equal(t, 5, period.peak["acme"], "the limit applies to the stored backlog, and is above a worker's slots")
		require.GreaterOrEqual(t, len(period.starts), 20)

		f.start(3, 3)
		stop()
		require.Equal(t, 5, f.observe(5 * time.Second).peak["acme"], "through a deploy")

		require.NoError(t, p.Reshard(t.Context(), 3))
		f.observe(3 * time.Second)
		require.Equal(t, 5, f.observe(3 * time.Second).peak["acme"], "after a Reshard")

		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{}))
		require.Equal(t, 9, f.observe(2 * time.Second).peak["acme"], "without the limit")
	})
}

func TestOwnLimitsOfATenant(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p, ctx := r.open(queue.WithShards(8)), t.Context()
		require.NoError(t, p.SetTenantLimits(ctx, queue.TenantLimits{Running: 2}))
		require.NoError(t, p.LimitTenant(ctx, "small", queue.TenantLimits{Running: 1}))
		require.NoError(t, p.LimitTenant(ctx, "exempt", queue.TenantLimits{}))
		p.sendBacklog(100, "100ms", queue.Tenant("small"))
		p.sendBacklog(200, "100ms", queue.Tenant("usual"))
		p.sendBacklog(800, "100ms", queue.Tenant("exempt"))
		f := r.turnFleet()
		f.start(4, 4)
		f.observe(time.Second)
		period := f.observe(time.Second)
		assert.Equal(t, 1, period.peak["small"])
		assert.Contains(t, []int{1, 2}, period.peak["usual"], "in a busy fleet it need not reach its limit")
		assert.Greater(t, period.byTenant["exempt"], 125, "13 slots are left for it")

		require.NoError(t, p.ResetTenantLimits(ctx, "small"))
		require.NoError(t, p.ResetTenantLimits(ctx, "exempt"))
		f.observe(time.Second)
		require.Equal(t, map[string]int{"small": 2, "usual": 2, "exempt": 2}, f.observe(time.Second).peak)
	})
}

// Guarantee of recipes/queue: Limits of tenants.
func TestTenantsRateOutlastsItsWorkers(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2))
		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{PerSecond: 2, Burst: 5}))
		p.sendBacklog(100, "job", queue.Tenant("a"))
		p.sendBacklog(100, "job", queue.Tenant("b"))
		f := r.turnFleet()
		starts := make(map[string]int)
		for range 10 {
			stop := f.start(2, 4)
			for tenant, n := range f.observe(time.Second).byTenant {
				starts[tenant] += n
			}
			stop()
		}
		for _, tenant := range []string{"a", "b"} {
			assert.LessOrEqual(t, starts[tenant], 5+2*10+1)
			assert.GreaterOrEqual(t, starts[tenant], 5+10, "a claim that a stopping worker gives back has used a token")
		}
		assert.Zero(t, p.stats().Failures.Moved, "a job that waits for the rate is not written")
	})
}

// A shard has one write of claims in flight, and its owner's clock counts milliseconds.
func TestHighRateIsReachedWithoutABurst(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{PerSecond: 900}))
		p.sendBacklog(600, "job", queue.Tenant("acme"))
		f := r.turnFleet()
		f.start(1, 16)
		require.InDelta(t, 450, len(f.observe(500*time.Millisecond).starts), 20)
	})
}

func TestSlowRateIsRaisedAtOnce(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{PerSecond: 1e-12}))
		p.sendBacklog(5, "job", queue.Tenant("acme"))
		f := r.turnFleet()
		f.start(1, 4)
		require.Len(t, f.observe(time.Hour).starts, 1)
		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{PerSecond: 10}))
		require.Len(t, f.observe(time.Second).starts, 4)
	})
}

func TestExpiredJobsTakeNothingFromATenantsRate(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p, acme := r.open(queue.WithShards(1)), queue.Tenant("acme")
		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{PerSecond: 0.01}))
		p.sendBacklog(20, "job", acme, queue.TTL(time.Second))
		r.Elapse(time.Minute)
		id := p.enqueue("job", acme)
		f := r.turnFleet()
		f.start(1, 4)
		require.NotZero(t, f.observe(2*time.Second).startOf(id))
	})
}

// Guarantee of recipes/queue: Paused tenants.
func TestPausedTenantStartsNothing(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(4))
		p.sendBacklog(200, "10ms", queue.Tenant("paused"))
		p.sendBacklog(200, "10ms", queue.Tenant("other"))
		f := r.turnFleet()
		f.start(2, 2)
		before := f.observe(200 * time.Millisecond)
		require.NoError(t, p.PauseTenant(t.Context(), "paused"))
		during := f.observe(0)
		f.start(1, 2)
		period := f.observe(time.Minute)
		require.Zero(t, period.byTenant["paused"])
		require.Equal(t, 200, before.byTenant["other"]+during.byTenant["other"]+period.byTenant["other"])
		require.Zero(t, p.stats().Running, "claims are given back")

		require.NoError(t, p.ResumeTenant(t.Context(), "paused"))
		require.Equal(t, 200, before.byTenant["paused"]+during.byTenant["paused"]+f.observe(2 * time.Second).byTenant["paused"])
	})
}

// signalFilter hides the changes of a queue's settings from a worker's watches.
type signalFilter struct {
	grpc.ClientStream
	hides *atomic.Bool
}

func (s signalFilter) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if resp, ok := m.(*pb.WatchResponse); ok && s.hides.Load() && len(resp.Events) > 0 {
		if key := string(resp.Events[0].Kv.Key); strings.Contains(key, "/m/n/") || strings.HasSuffix(key, "/m/config") {
			resp.Events = nil
		}
	}
	return err
}

// Guarantee of recipes/queue: Paused tenants.
func TestWorkerWhoseWatchIsBehindKeepsPauseAndLimit(t *testing.T) {
	for name, restrict := range map[string]func(context.Context, *process) error{
		"pause": func(ctx context.Context, p *process) error { return p.PauseTenant(ctx, "acme") },
		"limit": func(ctx context.Context, p *process) error {
			return p.LimitTenant(ctx, "acme", queue.TenantLimits{Running: 1})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1))
				p.enqueue("job", queue.Tenant("acme"))
				var hides atomic.Bool
				filter := func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
					stream, err := open(ctx, desc, cc, method, opts...)
					return signalFilter{ClientStream: stream, hides: &hides}, err
				}
				f := r.turnFleet()
				f.open(grpc.WithChainStreamInterceptor(filter)).work(f.handle, queue.WithDrainTimeout(0))
				require.Len(t, f.observe(time.Second).starts, 1)

				hides.Store(true)
				require.NoError(t, restrict(t.Context(), p))
				p.sendBacklog(3, "1m", queue.Tenant("acme"))
				require.Empty(t, f.observe(100*time.Millisecond).starts)
			})
		})
	}
}

func TestForwardedJobKeepsWhatItHad(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const jobs = 16 // so that some are not in the tenant's home
		p, acme := r.open(queue.WithShards(8)), queue.Tenant("acme")
		for range jobs {
			p.enqueue("fail", acme)
		}
		f := r.turnFleet()
		stop := f.start(1, 4)
		require.Len(t, f.observe(time.Minute).starts, jobs)
		stop()
		keyed := make(map[string]queue.ID)
		for i := range jobs {
			key := fmt.Sprint(i)
			keyed[key] = p.enqueue("job", acme, queue.Unique(key, queue.Start()))
		}

		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{PerSecond: 1e-6}))
		f.start(1, 4)
		first := f.observe(2 * time.Hour)
		require.Len(t, first.starts, 1)
		require.Greater(t, p.stats().Failures.Moved, int64(jobs), "jobs were forwarded")
		for key, id := range keyed {
			if id != first.starts[0].id {
				_, err := p.Enqueue(t.Context(), "job", acme, queue.Unique(key, queue.Start()))
				require.ErrorIs(t, err, queue.ErrDuplicate)
			}
		}

		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{Running: 1}))
		byAttempt := make(map[int]int)
		for _, s := range f.observe(time.Minute).starts {
			byAttempt[s.attempt]++
		}
		require.Equal(t, map[int]int{1: jobs - 1, 2: jobs}, byAttempt)
	})
}

// A new limit rewrites a backlog that has filled the store, and a rate writes buckets. The workers drain it all the same.
func TestLimitedTenantDrainsAFullStore(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		member := fixture.Start(t, func(c *server.Config) { c.QuotaBytes = 4 << 20 })
		r := &rig{Member: member, t: t, counts: make(map[string]int)}
		p, value := r.open(queue.WithShards(4)), strings.Repeat("x", 10<<10)
		jobs := 0
		for range 1000 {
			_, err := p.Enqueue(t.Context(), value, queue.Tenant(fmt.Sprint(jobs%2)))
			if errors.Is(err, client.ErrNoSpace) {
				break
			}
			require.NoError(t, err)
			jobs++
		}
		var err error
		for i := 0; err == nil && i < 1000; i++ {
			_, err = p.client.Put(t.Context(), fmt.Sprint("filler/", i), []byte(value))
		}
		require.ErrorIs(t, err, client.ErrNoSpace)

		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{Running: 2, PerSecond: 5}))
		f := r.turnFleet()
		f.start(2, 4)
		require.InDelta(t, 2*5*10, len(f.observe(10*time.Second).starts), 10)
		f.observe(time.Duration(jobs) * time.Second / 10)
		stats := p.stats()
		require.Zero(t, stats.Ready+stats.Running+stats.Delayed+stats.Dead)
	})
}

// Each forwarded job takes a turn of its tenant, but not one in which a job could have started.
func TestTenantKeepsRunningWhileItsBacklogIsForwarded(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(8))
		p.sendBacklog(1000, "50ms", queue.Tenant("limited"))
		p.sendBacklog(500, "50ms", queue.Tenant("other"))
		require.NoError(t, p.LimitTenant(t.Context(), "limited", queue.TenantLimits{Running: 2}))
		f := r.turnFleet()
		f.start(1, 8)
		require.Greater(t, f.observe(2 * time.Second).byTenant["limited"], 35, "of 80 that its limit allows")
	})
}

func TestOldJobsAreForwardedWhileTheirHomeHasNewerOnes(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p, acme := r.open(queue.WithShards(1)), queue.Tenant("acme")
		require.NoError(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{Running: 20}))
		p.sendBacklog(50, "100ms", acme)
		last := p.enqueue("100ms", acme)
		require.NoError(t, p.Reshard(t.Context(), 2))
		r.Elapse(time.Minute)
		p.sendBacklog(300, "100ms", acme)
		f := r.turnFleet()
		f.start(1, 1)
		require.NotZero(t, f.observe(20*time.Second).startOf(last))
	})
}
