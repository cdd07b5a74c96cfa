package queue_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// cancelSome adds n jobs to the record, a page for each, without a worker.
func (p *process) cancelSome(n int) (ids []queue.ID) {
	for range n {
		id := p.enqueue("job")
		require.NoError(p.rig.t, p.Cancel(p.rig.t.Context(), id))
		ids = append(ids, id)
	}
	return ids
}

// keeping opens the queue, and gives it a record.
func (r *rig) keeping(age time.Duration, jobs int) *process {
	p := r.open()
	require.NoError(r.t, p.KeepFinished(r.t.Context(), age, jobs))
	return p
}

// countKeys counts the keys with a prefix.
func (p *process) countKeys(prefix string) int {
	res, err := p.client.Get(p.rig.t.Context(), prefix, client.Prefix(), client.CountOnly())
	require.NoError(p.rig.t, err)
	return int(res.Count)
}

// pages counts the keys of the record, whatever the setting.
func (p *process) pages() int { return p.countKeys("q/q/r/r/") }

// stillKept returns those of the jobs that Get finds.
func (p *process) stillKept(ids []queue.ID) (kept []queue.ID) {
	for _, id := range ids {
		_, err := p.Get(p.rig.t.Context(), id)
		if !errors.Is(err, queue.ErrNotFound) {
			require.NoError(p.rig.t, err)
			kept = append(kept, id)
		}
	}
	return kept
}

// workOff runs the jobs that are ready, and returns when their worker has stopped.
func (p *process) workOff(opts ...queue.RunOption) {
	stop := p.work(func(context.Context, *queue.Job[string]) error { return nil }, opts...)
	defer stop()
	for synctest.Wait(); p.countKeys("q/q/i/") > 0; {
		p.rig.Elapse(10 * time.Millisecond)
	}
}

func TestStatsDescribeTheRecord(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		require.Zero(t, p.stats().KeepJobs)
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
		p.cancelSome(3)

		all := []queue.Stats{p.stats()}
		for _, estimate := range []func(context.Context) (queue.Stats, bool, error){p.EstimateStats, p.EstimateCounts} {
			stats, _, err := estimate(t.Context())
			require.NoError(t, err)
			all = append(all, stats)
		}
		for _, stats := range all {
			require.Equal(t, 3, stats.Finished)
			require.Equal(t, time.Hour, stats.KeepAge)
			require.Equal(t, 100, stats.KeepJobs)
		}
	})
}

func TestKeepFinishedNamesABadArgument(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		for _, c := range []struct {
			age  time.Duration
			jobs int
			want string
		}{
			{0, 10, "an age of 0s; it must be at least 1s"},
			{-time.Hour, 10, "an age of -1h0m0s"},
			{time.Millisecond, 10, "an age of 1ms"},
			{time.Hour, 0, "a count of 0 jobs; it must be 1 to 1000000"},
			{time.Hour, 1_000_001, "a count of 1000001 jobs"},
		} {
			err := p.KeepFinished(t.Context(), c.age, c.jobs)
			require.ErrorIs(t, err, queue.ErrOption)
			require.ErrorContains(t, err, c.want)
		}
		require.Zero(t, p.stats().KeepJobs)
	})
}

func TestDeletedQueueKeepsNothingOfItsRecord(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 100)
		p.cancelSome(3)
		require.NoError(t, queue.Delete(t.Context(), p.client, "q"))
		require.ErrorIs(t, p.KeepFinished(t.Context(), time.Hour, 10), queue.ErrNoQueue)
		require.ErrorIs(t, p.KeepFinished(t.Context(), 0, 0), queue.ErrNoQueue)
		require.Zero(t, p.countKeys("q/q/"))
	})
}

// Workers and removers make a page before they send it, and all send it through store.Ops.
func TestNoPageFollowsTheEndOfTheRecord(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 100)
		late := schema.Keep{Seconds: 60, Jobs: 1}.Put(schema.Finished{Item: &schema.Item{Job: "0000-00-1"}, State: schema.Succeeded})
		send := func() {
			_, err := p.client.Namespace("q/q/").Txn().Then(store.Ops([]schema.Op{late})...).Commit(t.Context())
			require.NoError(t, err)
		}
		send()
		require.Equal(t, 1, p.pages())
		require.NoError(t, p.KeepFinished(t.Context(), 0, 0))
		send()
		require.Zero(t, p.pages())
	})
}

func TestRunningWorkerFollowsTheSetting(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		r.open().work(func(context.Context, *queue.Job[string]) error { return nil })
		finish := func(jobs int) (ids []queue.ID) {
			synctest.Wait()
			for range jobs {
				ids = append(ids, p.enqueue("job"))
				synctest.Wait()
			}
			r.Elapse(3 * time.Second)
			return ids
		}
		require.Empty(t, p.stillKept(finish(1)))

		require.NoError(t, p.KeepFinished(t.Context(), time.Minute, 8))
		finish(1) // the worker then has its shards
		ids := finish(30)
		require.Equal(t, ids[22:], p.stillKept(ids))
		r.Elapse(70 * time.Second)
		require.Zero(t, p.pages())

		require.NoError(t, p.KeepFinished(t.Context(), 0, 0))
		require.Empty(t, p.stillKept(finish(1)))
	})
}

func TestRemoverTrimsTheRecord(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 16)
		for range 60 {
			p.cancelSome(1)
			require.LessOrEqual(t, p.pages(), 21)
		}
		require.GreaterOrEqual(t, p.pages(), 16)
	})
}

func TestLowerCountAppliesToRecordedJobs(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 100)
		ids := p.cancelSome(20)
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 5))
		require.Equal(t, ids[15:], p.stillKept(ids))
	})
}

func TestLowerAgeAppliesToRecordedJobs(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.keeping(24*time.Hour, 100)
		var ids []queue.ID
		for range 3 {
			r.Elapse(time.Minute)
			ids = append(ids, p.cancelSome(1)...)
		}
		require.NoError(t, p.KeepFinished(t.Context(), 100*time.Second, 100))
		require.Equal(t, ids[1:], p.stillKept(ids), "at the ages 120, 60 and 0 s")
		r.Elapse(35 * time.Second)
		require.Equal(t, ids[1:], p.stillKept(ids))
		r.Elapse(20 * time.Second)
		require.Equal(t, ids[2:], p.stillKept(ids))
		r.Elapse(time.Minute)
		require.Zero(t, p.pages())
	})
}

func TestPurgeDeletesFromTheRecord(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 1000)
		purge := func(f queue.Filter) int {
			n, err := p.Purge(t.Context(), f)
			require.NoError(t, err)
			return n
		}
		promised := p.enqueue("promised", queue.KeepResult(time.Hour))
		packed := p.pack("a", "b", "c")
		p.workOff()
		canceled := p.cancelSome(70)
		p.enqueue("waiting")

		require.Equal(t, 1, purge(queue.Filter{}), "the record is not selected")
		require.Zero(t, purge(queue.Filter{State: queue.Expired}))
		require.Zero(t, purge(queue.Filter{State: queue.Finished, Group: "other"}))
		require.Equal(t, 2, purge(queue.Filter{State: queue.Canceled, Limit: 2}))
		require.Equal(t, canceled[:68], p.stillKept(canceled))
		require.Equal(t, 68, purge(queue.Filter{State: queue.Canceled}))
		require.Equal(t, packed, p.stillKept(packed))

		waiting := p.enqueue("waiting")
		require.Equal(t, 4, purge(queue.Filter{State: queue.Finished}))
		require.Zero(t, p.pages())
		require.Equal(t, queue.Succeeded, p.get(promised).State)
		require.Equal(t, queue.Ready, p.get(waiting).State)
		require.Equal(t, 1000, p.stats().KeepJobs)
	})
}

// loginWithoutRecord enables users, and opens the queue as one who may read the section of the results, but not write it.
func (r *rig) loginWithoutRecord() *process {
	ctx, admin := r.t.Context(), r.Client()
	require.NoError(r.t, errors.Join(
		admin.AddUser(ctx, "root", "secret"), admin.GrantRole(ctx, "root", "root"),
		admin.AddUser(ctx, "app", "secret"), admin.AddRole(ctx, "app"), admin.GrantRole(ctx, "app", "app"),
		admin.GrantPermission(ctx, "app", client.Read, "q/q/r/", client.Prefix())))
	for _, section := range "ijkmpuwx" {
		require.NoError(r.t, admin.GrantPermission(ctx, "app", client.ReadWrite, "q/q/"+string(section)+"/", client.Prefix()))
	}
	require.NoError(r.t, admin.EnableAuth(ctx))
	p := &process{rig: r}
	p.client, _ = r.ClientWith(client.Config{Username: "app", Password: "secret", Logger: r.log.Logger(0)})
	var err error
	p.Queue, err = queue.Open[string](ctx, p.client, "q")
	require.NoError(r.t, err)
	return p
}

func TestRoleWithoutTheRecordEndsJobs(t *testing.T) {
	for name, jobs := range map[string]int{"off": 0, "on": 100} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := rigWithServer(t, func(c *server.Config) { c.Auth.BcryptCost = 4 })
				r.keeping(time.Duration(jobs)*time.Second, jobs)
				p := r.loginWithoutRecord()

				p.cancelSome(1)
				p.enqueue("first", queue.Unique("key"))
				p.enqueue("second", queue.Unique("key"), queue.Replace())
				require.NoError(t, p.client.Update(t.Context(), func(tx *client.Tx) error {
					_, err := p.EnqueueTx(tx, "third", queue.Unique("key"), queue.Replace())
					return err
				}))
				removed, err := p.CancelUnique(t.Context(), "key")
				require.NoError(t, err)
				require.True(t, removed)
				p.enqueue("single")
				p.pack("a", "b")
				p.workOff()

				require.Zero(t, p.pages())
				require.Len(t, r.log.Lines("grant readwrite on its prefix"), min(1, jobs))
			})
		})
	}
}

// rigWithServer starts a member with a changed configuration. It must be called in a bubble.
func rigWithServer(t *testing.T, change func(*server.Config)) *rig {
	return &rig{Member: fixture.Start(t, change), t: t, counts: make(map[string]int)}
}
