package queue_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// listInPages lists the jobs of a filter, two at a time.
func listInPages(t *testing.T, q *queue.Queue[string], f queue.Filter) (jobs []queue.Info) {
	f.Limit = 2
	for more := true; more; {
		more = false
		for j, err := range q.Items(t.Context(), f) {
			require.NoError(t, err)
			jobs = append(jobs, j)
			f.After = j.Cursor()
			more = true
		}
	}
	return jobs
}

func TestFilterSelectsATenantInEachState(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx := t.Context()
		p := r.open(queue.WithShards(4))
		require.NoError(t, p.KeepFinished(ctx, time.Hour, 100))
		for _, name := range []string{"a", "b", ""} {
			for range 3 {
				require.NoError(t, p.Bury(ctx, p.enqueue("", queue.Tenant(name))))
				require.NoError(t, p.Cancel(ctx, p.enqueue("", queue.Tenant(name))))
			}
			p.addBacklog(name, 1)
		}
		p.occupy(3)
		r.Elapse(10 * time.Second)
		for _, name := range []string{"a", "b", ""} {
			p.addBacklog(name, 3)
			p.addBacklog(name, 2, queue.Delay(time.Second))
			p.addBacklog(name, 4, queue.Delay(time.Hour))
		}
		require.NoError(t, p.Pause(ctx))
		r.Elapse(10 * time.Second)

		want := map[queue.State]int{"": 10, queue.Ready: 5, queue.Delayed: 4, queue.Running: 1, queue.Dead: 3, queue.Finished: 3}
		for state, n := range want {
			jobs := listInPages(t, p.Queue, queue.Filter{State: state, Tenant: "a"})
			require.Len(t, jobs, n, state)
			for _, j := range jobs {
				require.Equal(t, "a", j.Tenant)
			}
			require.Len(t, listInPages(t, p.Queue, queue.Filter{State: state}), 3*n, state)
		}

		n, err := p.Redrive(ctx, queue.Filter{State: queue.Dead, Tenant: "a", Limit: 1})
		require.NoError(t, err)
		require.Equal(t, 1, n)
		want[queue.Dead]--
		want[queue.Ready]++
		delete(want, "")
		for state, count := range want {
			others := len(listInPages(t, p.Queue, queue.Filter{State: state})) - count
			n, err := p.Purge(ctx, queue.Filter{State: state, Tenant: "a"})
			require.NoError(t, err)
			require.Equal(t, count, n, state)
			require.Len(t, listInPages(t, p.Queue, queue.Filter{State: state}), others, state)
		}
	})
}

func TestListingSkipsOtherLines(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.addBacklog("ready", 1000)
		p.addBacklog("due", 1000, queue.Delay(time.Second))
		p.addBacklog("due", 1, queue.Delay(time.Hour))
		p.addBacklog("small", 1)
		r.Elapse(time.Minute)
		for f, keysMax := range map[queue.Filter]int64{{State: queue.Delayed}: 300, {Tenant: "small"}: 5} {
			q, traffic := r.metered()
			jobs := 0
			for _, err := range q.Items(t.Context(), f) {
				require.NoError(t, err)
				jobs++
			}
			require.Equal(t, 1, jobs)
			require.Less(t, traffic.Keys.Load(), keysMax)
		}
	})
}

func TestListingOfReadyJobsReadsNoDelayedJobOfManyTenants(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.addBacklogs(numberedTenants(1000), 2, queue.Delay(time.Hour))
		due := p.enqueue("", queue.Tenant("tenant-7"), queue.Delay(time.Second))
		r.Elapse(time.Minute)
		q, traffic := r.metered()
		before := traffic.Requests.Load()
		var ids []queue.ID
		for job, err := range q.Items(t.Context(), queue.Filter{State: queue.Ready}) {
			require.NoError(t, err)
			ids = append(ids, job.ID)
		}
		require.Equal(t, []queue.ID{due}, ids)
		require.Less(t, traffic.Requests.Load()-before, int64(10), "pages of values would take twice as many")
	})
}

func TestPurgeDeletesABacklogThatIsBeingForwarded(t *testing.T) {
	for _, tenant := range []string{"a", ""} {
		withRig(t, func(t *testing.T, r *rig) {
			const backlog = 400
			ctx := t.Context()
			p := r.open(queue.WithShards(4))
			require.NoError(t, p.PauseTenant(ctx, "a"))
			p.addBacklog("a", backlog)
			p.occupy(8)
			require.NoError(t, p.LimitTenant(ctx, "a", queue.TenantLimits{Running: 1}))

			// The workers and a producer go on between the purge's requests.
			requests := -1
			operator := r.openIntercepted(func(_ any, send func() error) error {
				if requests >= 0 {
					requests++
				}
				if requests == 10 {
					require.NoError(t, p.ResumeTenant(ctx, "a"))
				}
				if requests >= 10 {
					p.enqueue("new", queue.Tenant("a"))
					r.Elapse(5 * time.Millisecond)
				}
				return send()
			})
			requests = 0
			n, err := operator.Purge(ctx, queue.Filter{Tenant: tenant})
			requests = -1
			require.NoError(t, err)
			require.InDelta(t, backlog, n, 1, "at most one has started")
			r.Elapse(10 * time.Second)
			require.Positive(t, p.stats().Failures.Moved, "jobs were forwarded")
			for j, err := range p.Items(ctx, queue.Filter{State: queue.Ready}) {
				require.NoError(t, err)
				require.Contains(t, string(j.Payload), "new")
			}
		})
	}
}

// tenantJobPlaces bring a job of the tenant "a" into each place in which it can wait. No worker runs afterwards.
var tenantJobPlaces = map[string]func(p *process, opts ...queue.EnqueueOption) queue.ID{
	"ready": func(p *process, opts ...queue.EnqueueOption) queue.ID { return p.enqueue("", opts...) },
	"delayed": func(p *process, opts ...queue.EnqueueOption) queue.ID {
		return p.enqueue("", append(opts, queue.Delay(time.Minute))...)
	},
	"retried": func(p *process, opts ...queue.EnqueueOption) queue.ID {
		id := p.enqueue("", opts...)
		stop := p.work(alwaysFails)
		p.rig.Elapse(5 * time.Second)
		stop()
		require.Equal(p.rig.t, 1, p.get(id).Attempts)
		return id
	},
	"forwarded": func(p *process, opts ...queue.EnqueueOption) queue.ID { return p.forwardedJob(func() {}, opts) },
	"resharded": func(p *process, opts ...queue.EnqueueOption) queue.ID {
		return p.forwardedJob(func() { require.NoError(p.rig.t, p.Reshard(p.rig.t.Context(), 3)) }, opts)
	},
}

// forwardedJob returns a job that has moved to its tenant's home, where a rate holds it back.
func (p *process) forwardedJob(beforeLimit func(), opts []queue.EnqueueOption) queue.ID {
	t := p.rig.t
	home := schema.Span{Shards: 4}.Home(schema.TenantHash("a"))
	var id queue.ID
	for range 100 {
		id = p.enqueue("", opts...)
		if shard, _, _, _ := schema.ParseJobID(string(id)); shard != home {
			break
		}
		require.NoError(t, p.Cancel(t.Context(), id))
		p.rig.Elapse(time.Second) // a producer keeps its shard for a while
	}
	beforeLimit()
	require.NoError(t, p.LimitTenant(t.Context(), "a", queue.TenantLimits{PerSecond: 1.0 / 60}))
	bucket := schema.BucketKey(p.storedConfig().Home(schema.TenantHash("a")), schema.TenantHash("a"))
	empty := schema.Bucket(time.Now().Add(time.Minute).UnixMicro())
	_, err := p.client.Put(t.Context(), "q/q/"+bucket, empty.Encode())
	require.NoError(t, err)
	stop := p.work(succeed)
	p.rig.Elapse(10 * time.Second)
	stop()
	shard, _, _, _ := schema.ParseJobID(string(id))
	require.Equal(t, queue.Ready, p.get(id).State)
	require.NotEqual(t, shard, schema.ShardOf(p.get(id).Cursor()))
	return id
}

// tenantJobCalls check a call on a job with the unique key "k".
var tenantJobCalls = map[string]func(t *testing.T, p *process, id queue.ID){
	"Get and Resolve": func(t *testing.T, p *process, id queue.ID) {
		require.Equal(t, "a", p.get(id).Tenant)
		require.Equal(t, id, must(p.GetUnique(t.Context(), "k")).ID)
		require.Equal(t, id, must(p.Resolve(t.Context(), id.Short())))
		require.Equal(t, id, must(p.Resolve(t.Context(), strings.ToUpper(string(id)))))
	},
	"Cancel": func(t *testing.T, p *process, id queue.ID) {
		require.NoError(t, p.Cancel(t.Context(), id))
		require.ErrorIs(t, errorOf(p.Get(t.Context(), id)), queue.ErrNotFound)
	},
	"CancelAll": func(t *testing.T, p *process, id queue.ID) {
		ids := []queue.ID{id}
		for i := range 70 { // so many that the queue's keys are listed
			ids = append(ids, queue.ID(fmt.Sprint(id, i)))
		}
		require.Equal(t, 1, must(p.CancelAll(t.Context(), ids...)))
		require.ErrorIs(t, errorOf(p.Get(t.Context(), id)), queue.ErrNotFound)
	},
	"CancelUnique": func(t *testing.T, p *process, id queue.ID) {
		require.True(t, must(p.CancelUnique(t.Context(), "k")))
		require.ErrorIs(t, errorOf(p.Get(t.Context(), id)), queue.ErrNotFound)
	},
	"Bury and Redrive": func(t *testing.T, p *process, id queue.ID) {
		require.NoError(t, p.Bury(t.Context(), id))
		require.Equal(t, queue.Dead, p.get(id).State)
		require.Equal(t, 1, must(p.Redrive(t.Context(), queue.Filter{State: queue.Dead, Tenant: "a"})))
		require.Equal(t, queue.Ready, p.get(id).State)
	},
	"Reschedule": func(t *testing.T, p *process, id queue.ID) {
		at := time.Now().Add(time.Hour)
		require.NoError(t, p.Reschedule(t.Context(), id, at))
		require.WithinDuration(t, at, p.get(id).Due, time.Millisecond)
	},
	"Watch and Wait": func(t *testing.T, p *process, id queue.ID) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		waited := make(chan error, 1)
		go func() { waited <- errorOf(p.Wait(ctx, id)) }()
		p.work(succeedsAfter(time.Second))
		var last queue.Info
		for j, err := range p.Watch(ctx, id) {
			require.NoError(t, err)
			last = j
		}
		require.Equal(t, queue.Succeeded, last.State)
		require.NoError(t, <-waited)
	},
}

func TestCallsFindATenantsJobInEachPlace(t *testing.T) {
	for place, enqueue := range tenantJobPlaces {
		for call, check := range tenantJobCalls {
			t.Run(place+"/"+call, func(t *testing.T) {
				withRig(t, func(t *testing.T, r *rig) {
					p := r.open(queue.WithShards(4), queue.WithPriorities(2), every(time.Minute))
					check(t, p, enqueue(p, queue.Tenant("a"), queue.Unique("k"), queue.KeepResult(time.Hour)))
				})
			})
		}
	}
}

func TestTenantIsPausedAndPurgedOnAFullStore(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		q := must(queue.Open[string](ctx, smallStore(t, 2).Client(), "q"))
		must(q.Enqueue(ctx, "", queue.Tenant("small")))
		jobs := -1
		var err error
		for ; err == nil; jobs++ {
			_, err = q.Enqueue(ctx, strings.Repeat("x", 20<<10), queue.Tenant("large"))
		}
		require.ErrorIs(t, err, client.ErrNoSpace)
		require.NoError(t, q.PauseTenant(ctx, "large"))
		require.Equal(t, jobs, must(q.Tenants(ctx))[0].Ready)
		require.Equal(t, jobs, must(q.Purge(ctx, queue.Filter{Tenant: "large"})))
		require.Equal(t, 1, must(q.Stats(ctx)).Ready)
	})
}
