package queue_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// withSampledQueue gives a test a queue that is too large for EstimateStats to count it exactly.
func withSampledQueue(t *testing.T, test func(t *testing.T, r *rig, p *process)) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2), every(time.Minute), queue.WithMaxAttempts(1000))
		require.NoError(t, p.PauseTenant(t.Context(), "ballast"))
		p.addBacklog("ballast", 1100)
		test(t, r, p)
	})
}

// exactAndSampled returns the results of Stats and of EstimateStats.
func (p *process) exactAndSampled() []queue.Stats {
	sampled, _ := p.estimate()
	return []queue.Stats{p.stats(), sampled}
}

func succeedsAfter(d time.Duration) queue.Handler[string] {
	return func(ctx context.Context, _ *queue.Job[string]) error {
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func alwaysFails(context.Context, *queue.Job[string]) error { return errors.New("broken") }

func TestHeldTenantIsNeitherOldNorStalled(t *testing.T) {
	for name, c := range map[string]struct {
		limits queue.TenantLimits
		slots  int
	}{
		"limit":                  {queue.TenantLimits{Running: 1}, 4},
		"limit of all the slots": {queue.TenantLimits{Running: 2}, 2},
		"slow rate":              {queue.TenantLimits{PerSecond: 1.0 / 600}, 4},
		"slow rate of one slot":  {queue.TenantLimits{PerSecond: 1.0 / 600}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withSampledQueue(t, func(t *testing.T, r *rig, p *process) {
				require.NoError(t, p.LimitTenant(t.Context(), "a", c.limits))
				p.addBacklog("a", 100)
				p.work(succeedsAfter(40*time.Second), queue.WithConcurrency(c.slots))
				for range 50 {
					r.Elapse(17 * time.Second)
					for _, stats := range p.exactAndSampled() {
						require.Zero(t, stats.Oldest)
						require.Zero(t, stats.StalledSince)
					}
				}
				require.Less(t, p.stats().Ready, 1100+99, "its jobs have run")
			})
		})
	}
}

func TestLimitedTenantThatLacksWorkersIsOld(t *testing.T) {
	for name, limits := range map[string]queue.TenantLimits{"limit": {Running: 8}, "rate": {PerSecond: 5}} {
		t.Run(name, func(t *testing.T) {
			withSampledQueue(t, func(t *testing.T, r *rig, p *process) {
				require.NoError(t, p.LimitTenant(t.Context(), "a", limits))
				p.addBacklog("a", 50)
				r.Elapse(time.Minute)
				for _, stats := range p.exactAndSampled() {
					require.WithinDuration(t, time.Now().Add(-time.Minute), stats.Oldest, time.Second, "without a worker")
				}
				p.occupy(2)
				r.Elapse(6 * time.Minute)
				for _, stats := range p.exactAndSampled() {
					require.WithinDuration(t, time.Now().Add(-7*time.Minute), stats.Oldest, time.Second, "with too few slots")
					require.NotZero(t, stats.StalledSince, "the handlers hang")
				}
			})
		})
	}
}

func TestResumedTenantIsNoStallWhileItsJobsRun(t *testing.T) {
	withSampledQueue(t, func(t *testing.T, r *rig, p *process) {
		p.occupy(2)
		r.Elapse(10 * time.Minute)
		require.NoError(t, p.ResumeTenant(t.Context(), "ballast"))
		for _, wait := range []time.Duration{2 * time.Second, 4 * time.Minute} {
			r.Elapse(wait)
			for _, stats := range p.exactAndSampled() {
				require.Equal(t, 2, stats.Running)
				require.Zero(t, stats.StalledSince)
			}
		}
		r.Elapse(2 * time.Minute)
		for _, stats := range p.exactAndSampled() {
			require.NotZero(t, stats.StalledSince, "they have run for more than five minutes")
		}
	})
}

func TestFailingTenantIsAStallUnlessPaused(t *testing.T) {
	for name, limits := range map[string]queue.TenantLimits{"no limit": {}, "limit": {Running: 1}, "rate": {PerSecond: 0.005}} {
		t.Run(name, func(t *testing.T) {
			withSampledQueue(t, func(t *testing.T, r *rig, p *process) {
				require.NoError(t, p.LimitTenant(t.Context(), "a", limits))
				p.addBacklog("a", 5)
				p.work(alwaysFails)
				r.Elapse(6 * time.Minute)
				for range 5 {
					r.Elapse(23 * time.Second)
					for _, stats := range p.exactAndSampled() {
						require.NotZero(t, stats.StalledSince)
					}
				}
				require.NoError(t, p.PauseTenant(t.Context(), "a"))
				r.Elapse(3 * time.Minute)
				for _, stats := range p.exactAndSampled() {
					require.Zero(t, stats.StalledSince)
					require.Zero(t, stats.Oldest)
				}
			})
		})
	}
}
