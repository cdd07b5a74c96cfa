package queue_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

func TestInvalidTenantSettingsAreRefused(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx, p := t.Context(), r.open()
		requireRefused := func(text string, errs ...error) {
			for _, err := range errs {
				require.ErrorIs(t, err, queue.ErrOption)
				require.ErrorContains(t, err, text)
			}
		}
		for text, l := range map[string]queue.TenantLimits{
			"Running is -1":                  {Running: -1},
			"PerSecond is -0.5":              {PerSecond: -0.5},
			"PerSecond is -Inf":              {PerSecond: math.Inf(-1)},
			"PerSecond is NaN":               {PerSecond: math.NaN()},
			"Burst is -2":                    {PerSecond: 1, Burst: -2},
			"Burst is 3, but PerSecond is 0": {Running: 1, Burst: 3},
		} {
			requireRefused(text, p.SetTenantLimits(ctx, l), p.LimitTenant(ctx, "ann", l))
		}
		for text, name := range map[string]string{"is empty": "", "has 257 bytes; the limit is 256": strings.Repeat("n", 257)} {
			requireRefused(text, p.LimitTenant(ctx, name, queue.TenantLimits{}), p.ResetTenantLimits(ctx, name),
				p.PauseTenant(ctx, name), p.ResumeTenant(ctx, name))
		}
		require.False(t, p.storedConfig().HasTenants())
		require.Empty(t, p.keys(schema.PausedPrefix))
	})
}

func TestExtremeTenantLimits(t *testing.T) {
	const jobs = 5
	for name, c := range map[string]struct {
		limits  queue.TenantLimits
		limited bool
		starts  int
	}{
		"unreachable": {queue.TenantLimits{Running: math.MaxInt, PerSecond: math.Inf(1), Burst: math.MaxInt}, false, jobs},
		"large burst": {queue.TenantLimits{PerSecond: 1e-6, Burst: math.MaxInt}, true, jobs},
		"tiny rate":   {queue.TenantLimits{PerSecond: math.SmallestNonzeroFloat64, Burst: 2}, true, 2},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(2))
				require.NoError(t, p.SetTenantLimits(t.Context(), c.limits))
				require.Equal(t, c.limited, p.storedConfig().IsLimited(schema.TenantHash("ann")))
				for i := range jobs {
					p.enqueue(fmt.Sprint(i), queue.Tenant("ann"))
				}
				require.Len(t, p.drainTenants(), c.starts)
				require.Empty(t, p.drainTenants(), "the next worker has the same bucket")
			})
		})
	}
}

func TestConcurrentLimitsAreAllStored(t *testing.T) {
	const tenants = 100
	for _, clients := range []int{1, 25} {
		t.Run(fmt.Sprint(clients, " clients"), func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				var operators []*process
				for range clients {
					operators = append(operators, r.open(queue.WithShards(2)))
				}
				p := r.open()
				var calls sync.WaitGroup
				for i := range tenants {
					calls.Go(func() {
						assert.NoError(t, operators[i%clients].LimitTenant(t.Context(), fmt.Sprint(i), queue.TenantLimits{Running: i + 1}))
					})
				}
				for i := range 10 {
					p.enqueue("job", queue.Tenant(fmt.Sprint(i)))
				}
				calls.Wait()
				conf := p.storedConfig()
				for i := range tenants {
					require.Equal(t, i+1, conf.LimitsOf(schema.TenantHash(fmt.Sprint(i))).Running)
				}
			})
		})
	}
}

func TestOwnLimitsHaveAMaximum(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx, p := t.Context(), r.open()
		conf := p.storedConfig()
		conf.Version = schema.TenantsVersion
		conf.OwnLimits = make(map[string]schema.OwnLimits)
		name := func(i int) string { return fmt.Sprintf("%0256d", i) }
		for i := range store.OwnLimitsMax {
			conf.OwnLimits[schema.TenantHash(name(i))] = schema.OwnLimits{Name: []byte(name(i))}
		}
		_, err := p.client.Put(ctx, "q/q/"+schema.ConfigKey, conf.Encode())
		require.NoError(t, err)

		one := queue.TenantLimits{Running: 1}
		require.ErrorIs(t, p.LimitTenant(ctx, "ann", one), queue.ErrOption)
		require.NoError(t, p.LimitTenant(ctx, name(0), one))
		require.NoError(t, p.ResetTenantLimits(ctx, name(1)))
		require.NoError(t, p.LimitTenant(ctx, "ann", one))
	})
}

// The response is lost, and another operator changes the limits before the write is repeated.
func TestLimitIsStoredOnceWithoutItsResponse(t *testing.T) {
	for next, want := range map[string]error{"bob": nil, "ann": client.ErrUncertain} {
		t.Run(next, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				ctx, other := t.Context(), r.open()
				p := r.connect(aroundConfigWrite(func(send func() error) error {
					assert.NoError(t, send())
					assert.NoError(t, other.LimitTenant(ctx, next, queue.TenantLimits{Running: 2}))
					return status.Error(codes.Unavailable, "the response is lost")
				})).reopen()
				require.ErrorIs(t, p.LimitTenant(ctx, "ann", queue.TenantLimits{Running: 1}), want)
				require.Equal(t, 2, p.storedConfig().LimitsOf(schema.TenantHash(next)).Running)
				require.EqualValues(t, 3, p.keys(schema.ConfigKey)[0].Version)
			})
		})
	}
}

// bucketKeys returns the keys of all tenants' buckets.
func (p *process) bucketKeys() (keys []string) {
	for _, kv := range p.keys("w/") {
		if strings.Contains(kv.Key, "/n/") {
			keys = append(keys, kv.Key)
		}
	}
	return keys
}

func TestTenantsLeaveNoKeys(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx, p := t.Context(), r.open(queue.WithShards(1))
		require.NoError(t, p.SetTenantLimits(ctx, queue.TenantLimits{PerSecond: 1e-6}))
		require.NoError(t, p.LimitTenant(ctx, "bob", queue.TenantLimits{Running: 1}))
		require.NoError(t, p.PauseTenant(ctx, "bob"))
		runOne := func() {
			p.enqueue("job", queue.Tenant("ann"))
			require.Len(t, p.drainTenants(), 1)
			require.Len(t, p.bucketKeys(), 1)
		}
		runOne()
		require.NoError(t, p.Reshard(ctx, 1))
		require.NoError(t, p.Reshard(ctx, 1)) // which forgets the first shard
		require.Empty(t, p.bucketKeys())

		runOne()
		require.NoError(t, queue.Delete(ctx, p.client, "q"))
		require.Empty(t, p.keys(""))
		p.enqueue("creates the queue again")
		conf := p.storedConfig()
		require.Equal(t, &schema.Config{Version: schema.ConfigVersion, Shards: 1, Lanes: 1, Mod: conf.Mod}, conf)
	})
}

func TestTenantsAreManagedOnAFullStore(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c := smallStore(t, 2).Client()
		q, err := queue.Open[string](ctx, c, "q", queue.WithShards(2))
		require.NoError(t, err)
		name, value := strings.Repeat("n", 256), strings.Repeat("x", 2<<10)
		for i := 0; err == nil; i++ {
			require.Less(t, i, 10_000)
			_, err = q.Enqueue(ctx, value, queue.Tenant(name))
		}
		require.ErrorIs(t, err, client.ErrNoSpace)
		_, err = c.Put(ctx, "filler", make([]byte, 100<<10))
		require.NoError(t, err, "producers stop before the store is full")
		for i := 0; err == nil; i++ {
			require.Less(t, i, 1000)
			_, err = c.Put(ctx, fmt.Sprint("filler/", i), make([]byte, 10<<10))
		}
		require.ErrorIs(t, err, client.ErrNoSpace)

		require.NoError(t, q.PauseTenant(ctx, name))
		require.NoError(t, q.SetTenantLimits(ctx, queue.TenantLimits{Running: 2}))
		require.NoError(t, q.LimitTenant(ctx, name, queue.TenantLimits{PerSecond: 1}))
		require.NoError(t, q.ResetTenantLimits(ctx, name))
		require.NoError(t, q.ResumeTenant(ctx, name))
	})
}
