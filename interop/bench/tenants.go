package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	tenantJobTime = 50 * time.Millisecond
	// tenantDeadline ends a wait for something that the workers should do.
	tenantDeadline = 5 * time.Minute

	largeTenant   = "large"
	limitedTenant = "limited"
)

// pollUntil calls done after each pause, until it returns true or an error.
func pollUntil(ctx context.Context, what string, pause time.Duration, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, tenantDeadline)
	defer cancel()
	for wait(ctx, pause) == nil {
		if ok, err := done(); ok || err != nil {
			return err
		}
	}
	return fmt.Errorf("waiting for %s: %w", what, context.Cause(ctx))
}

// measureNewTenants times the only jobs of new tenants, one after the other, beside a tenant with a large backlog.
func measureNewTenants(ctx context.Context, s *scaleRun) error {
	const newTenants, prompt = 20, 150 * time.Millisecond
	f, err := s.openTenantFleet(ctx, "wait", tenantJobTime)
	if err != nil {
		return err
	}
	if err := f.fill(ctx, s.number(1_000_000), largeTenant); err != nil {
		return err
	}
	var waits []time.Duration
	err = beside(ctx, f.work, func(ctx context.Context) error {
		if err := wait(ctx, s.tenantWarmUp()); err != nil {
			return err
		}
		for i := range newTenants {
			// A random pause keeps the enqueues out of step with the ends of the running jobs.
			if err := wait(ctx, rand.N(2*s.duration/newTenants+1)); err != nil {
				return err
			}
			waited, err := f.timeFirstJob(ctx, fmt.Sprint("new-", i))
			if err != nil {
				return err
			}
			waits = append(waits, waited)
		}
		return nil
	})
	if err != nil {
		return err
	}
	slices.Sort(waits)
	inTime, _ := slices.BinarySearch(waits, prompt+1)
	s.note("new tenants within 150 ms", "of 20", float64(inTime))
	s.note("  median wait", "ms", 1000*waits[newTenants/2].Seconds())
	s.note("  19th of 20", "ms", 1000*waits[newTenants-2].Seconds())
	s.note("  longest", "ms", 1000*waits[newTenants-1].Seconds())
	return nil
}

// tenantWarmUp is the time in which new workers divide the shards.
func (s *scaleRun) tenantWarmUp() time.Duration { return s.duration / 2 }

// timeFirstJob returns the time from the call of Enqueue to the start of the handler.
func (f *tenantFleet) timeFirstJob(ctx context.Context, tenant string) (time.Duration, error) {
	job := tenantJob(tenant)
	began := time.Now()
	if _, err := f.Enqueue(ctx, job.Value, job.Opts...); err != nil {
		return 0, err
	}
	var started time.Time
	err := pollUntil(ctx, "the job of "+tenant, tenantPoll, func() (bool, error) {
		started = f.slots.use(tenant, time.Now()).firstStart
		return !started.IsZero(), nil
	})
	return started.Sub(began), err
}

// measureTenantReads notes what the workers receive for each start.
func measureTenantReads(ctx context.Context, s *scaleRun) error {
	for _, c := range []struct {
		name           string
		tenants, limit int
	}{
		{"1 tenant, no limit", 1, 0},
		{"1 tenant, limit 16", 1, 16},
		{"20 tenants, no limit", 20, 0},
		{"20 tenants, limit 3", 20, 3},
	} {
		if err := s.noteTenantReads(ctx, c.name, c.tenants, c.limit); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
	}
	return nil
}

func (s *scaleRun) noteTenantReads(ctx context.Context, name string, tenants, limit int) error {
	f, err := s.openTenantFleet(ctx, fmt.Sprintf("reads-%d-%d", tenants, limit), tenantJobTime)
	if err != nil {
		return err
	}
	if err := f.SetTenantLimits(ctx, queue.TenantLimits{Running: limit}); err != nil {
		return err
	}
	var names []string
	for i := range tenants {
		names = append(names, fmt.Sprint("tenant-", i))
	}
	if err := f.fill(ctx, s.number(100_000), names...); err != nil {
		return err
	}
	began := time.Now()
	return beside(ctx, f.work, func(ctx context.Context) error {
		err := pollUntil(ctx, "the starts", tenantPoll, func() (bool, error) { return f.slots.started() >= s.number(10_000), nil })
		if err != nil {
			return err
		}
		starts := float64(f.slots.started())
		s.note(name+": read", "B a start", float64(f.received.Load())/starts)
		s.note(name+": starts", "/s", starts/time.Since(began).Seconds())
		return nil
	})
}

// measureTenantSlots notes the slots that a tenant without a limit uses, alone and beside one with a limit of its own.
func measureTenantSlots(ctx context.Context, s *scaleRun) error {
	const limit = 4
	alone, err := s.openTenantFleet(ctx, "alone", tenantJobTime)
	if err != nil {
		return err
	}
	used, err := s.slotsInUse(ctx, alone, largeTenant)
	if err != nil {
		return err
	}
	s.note("slots of a tenant alone", "%", 100*used[largeTenant]/tenantSlots)

	shared, err := s.openTenantFleet(ctx, "shared", tenantJobTime)
	if err != nil {
		return err
	}
	if err := shared.LimitTenant(ctx, limitedTenant, queue.TenantLimits{Running: limit}); err != nil {
		return err
	}
	used, err = s.slotsInUse(ctx, shared, largeTenant, limitedTenant)
	if err != nil {
		return err
	}
	s.note("another, with a limit of 4, uses", "slots", used[limitedTenant])
	s.note("  the first, of the other slots", "%", 100*used[largeTenant]/(tenantSlots-used[limitedTenant]))
	s.note("  both, of all slots", "%", 100*(used[largeTenant]+used[limitedTenant])/tenantSlots)
	return nil
}

// measureTenantCeiling notes the slots that a tenant uses under a limit that it cannot reach.
func measureTenantCeiling(ctx context.Context, s *scaleRun) error {
	for _, jobTime := range []time.Duration{time.Second, 50 * time.Millisecond, 10 * time.Millisecond} {
		f, err := s.openTenantFleet(ctx, fmt.Sprint("ceiling-", jobTime), jobTime)
		if err != nil {
			return err
		}
		if err := f.SetTenantLimits(ctx, queue.TenantLimits{Running: 1000}); err != nil {
			return err
		}
		used, err := s.slotsInUse(ctx, f, limitedTenant)
		if err != nil {
			return err
		}
		s.note(fmt.Sprint("slots with jobs of ", jobTime), "%", 100*used[limitedTenant]/tenantSlots)
	}
	return nil
}

// slotsInUse gives each tenant twice the jobs that the fleet can run in the time. It returns the mean number of each
// one's running handlers.
func (s *scaleRun) slotsInUse(ctx context.Context, f *tenantFleet, tenants ...string) (map[string]float64, error) {
	rounds := 1 + int((s.tenantWarmUp()+s.duration)/f.jobTime)
	if err := f.fill(ctx, 2*rounds*tenantSlots*len(tenants), tenants...); err != nil {
		return nil, err
	}
	used := make(map[string]float64)
	err := beside(ctx, f.work, func(ctx context.Context) error {
		if err := wait(ctx, s.tenantWarmUp()); err != nil {
			return err
		}
		before := make(map[string]slotUse)
		for _, tenant := range tenants {
			before[tenant] = f.slots.use(tenant, time.Now())
		}
		if err := wait(ctx, s.duration); err != nil {
			return err
		}
		for tenant, first := range before {
			last := f.slots.use(tenant, time.Now())
			used[tenant] = (last.busy - first.busy).Seconds() / last.asOf.Sub(first.asOf).Seconds()
		}
		return nil
	})
	return used, err
}

// measureForwarding times how long a new limit takes to move a tenant's stored jobs to its home shard.
func measureForwarding(ctx context.Context, s *scaleRun) error {
	const pause = 100 * time.Millisecond
	f, err := s.openTenantFleet(ctx, "forward", tenantJobTime)
	if err != nil {
		return err
	}
	jobs := s.number(20_000)
	if err := f.fill(ctx, jobs, limitedTenant); err != nil {
		return err
	}
	if err := f.SetTenantLimits(ctx, queue.TenantLimits{Running: 3}); err != nil {
		return err
	}
	began := time.Now()
	return beside(ctx, f.work, func(ctx context.Context) error {
		err := pollUntil(ctx, "the forwarding", pause, func() (bool, error) { return isInOneShard(ctx, s.client(0), f.Name()) })
		if err != nil {
			return err
		}
		took := time.Since(began).Seconds()
		s.note("until all jobs are in one shard", "s", took)
		s.note("  jobs of the backlog", "/s", float64(jobs)/took)
		return nil
	})
}

// isInOneShard reports whether no shard after that of the queue's first item has any.
func isInOneShard(ctx context.Context, c *client.Client, name string) (bool, error) {
	items := layout.QueuePrefix(name) + layout.QueueItems
	all, err := c.Get(ctx, items, client.Prefix(), client.KeysOnly(), client.Limit(1))
	if err != nil {
		return false, err
	}
	if len(all.KVs) == 0 {
		return true, nil
	}
	shard, _, _ := strings.Cut(strings.TrimPrefix(all.KVs[0].Key, items), "/")
	first, err := c.Get(ctx, items+shard+"/", client.Prefix(), client.CountOnly(), client.AtRevision(all.Revision))
	if err != nil {
		return false, err
	}
	return first.Count == all.Count, nil
}
