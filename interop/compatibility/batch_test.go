package compatibility_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	batchSet = "albums"
	batchID  = "summer/2026"
	// manyJobs is more than fit into one transaction of etcd.
	manyJobs = 300
)

// runBatches is the suite of recipes/batch, which exports none.
func runBatches(t *testing.T, endpoints []string) {
	for name, test := range map[string]func(*batchRig){
		"success": batchSucceeds, "failures": batchFails, "crawler": batchGrows, "cancel": batchIsCanceled,
		"redrive": batchAwaitsARedrive, "listing": batchesAreListed, "cleanup": batchesAreDeleted,
		"skip": skipLeavesOutADuplicate, "idle": idleSetNoticesABatch, "cancel-among-others": cancelLeavesOtherJobs,
		"create": createReportsATakenID, "delete": deleteFreesAnID, "expired": expiredIDIsFree, "stages": stagesRunAgain,
		"retry": retrySucceeds, "retry-busy": retryWaitsForTheFollowUp, "retry-refused": retryIsRefused,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // some wait for a batch to expire
			test(newBatchRig(t, endpoints, name+"/"))
		})
	}
}

// batchRig is a set and a queue in a namespace of their own.
type batchRig struct {
	*testing.T
	ctx    context.Context
	config client.Config
	client *client.Client
	set    *batch.Set[string]
	jobs   *queue.Queue[int]
}

func newBatchRig(t *testing.T, endpoints []string, namespace string) *batchRig {
	config := client.Config{Endpoints: endpoints, Namespace: namespace, Logger: slog.New(slog.DiscardHandler)}
	c, err := client.New(config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	r := &batchRig{T: t, ctx: interoptest.Context(t), config: config, client: c}
	r.open()
	r.jobs, err = queue.Open[int](r.ctx, c, "resize", queue.WithShards(2))
	require.NoError(t, err)
	return r
}

// open replaces the set by one with other options.
func (r *batchRig) open(opts ...batch.Option) {
	var err error
	r.set, err = batch.Open[string](r.ctx, r.client, batchSet, opts...)
	require.NoError(r, err)
}

// numberedJobs returns jobs with the values and keys 0 to n-1.
func numberedJobs(n int) (items []batch.Item[int]) {
	for i := range n {
		items = append(items, batch.Item[int]{Key: fmt.Sprint(i), Value: i})
	}
	return items
}

// adding returns a function that fills a batch.
func (r *batchRig) adding(items []batch.Item[int]) func(*batch.Batch) error {
	return func(b *batch.Batch) error { return batch.AddAll(r.ctx, b, r.jobs, items...) }
}

func (r *batchRig) start(id string, items []batch.Item[int]) {
	require.NoError(r, r.set.Start(r.ctx, id, "data", r.adding(items)))
}

// background runs f until the test ends.
func (r *batchRig) background(f func() error) {
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(r, f()) })
	r.Cleanup(running.Wait)
}

func (r *batchRig) work(h queue.Handler[int]) {
	r.background(func() error { return r.jobs.Run(r.ctx, h, queue.WithConcurrency(8)) })
}

// follow runs the set. A follow-up writes what it has got to the key "followed/<id>".
func (r *batchRig) follow() {
	record := func(outcome string) queue.Handler[batch.Ended[string]] {
		return func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
			assert.Equal(r, "data", j.Value.Data)
			j.Tx().Put("followed/"+j.Value.ID, fmt.Appendf(nil, "%s: %d succeeded, %d failed", outcome, j.Value.Succeeded, j.Value.Failed))
			return nil
		}
	}
	set := r.set
	r.background(func() error {
		return set.Run(r.ctx, batch.FollowUp[string]{OnSuccess: record("success"), OnFailure: record("failure")})
	})
}

// await calls done at once, and after each change of the namespace, until it returns true.
func (r *batchRig) await(what string, done func() bool) {
	for _, err := range r.client.WatchBatches(r.ctx, "", client.Prefix()) {
		require.NoError(r, err, "waiting for %s", what)
		if done() {
			return
		}
	}
}

func (r *batchRig) keys(prefix string) []client.KV {
	res, err := r.client.Get(r.ctx, prefix, client.Prefix())
	require.NoError(r, err)
	return res.KVs
}

func (r *batchRig) requireFollowUp(want string) { r.requireNthFollowUp(1, want) }

// requireNthFollowUp waits without sweeping.
func (r *batchRig) requireNthFollowUp(n int64, want string) {
	const key = "followed/" + batchID
	r.await("the follow-up", func() bool {
		followed := r.keys(key)
		return len(followed) > 0 && followed[0].Version >= n
	})
	followed := r.keys(key)[0]
	require.Equal(r, want, string(followed.Value))
	require.Equal(r, n, followed.Version)
}

func (r *batchRig) failures() []batch.Failure { return collectAll(r.T, r.set.Failures(r.ctx, batchID)) }

func collectAll[T any](t *testing.T, seq iter.Seq2[T, error]) (all []T) {
	for v, err := range seq {
		require.NoError(t, err)
		all = append(all, v)
	}
	return all
}

// delayedJob returns the only delayed job.
func (r *batchRig) delayedJob() queue.ID {
	delayed := collectAll(r.T, r.jobs.Items(r.ctx, queue.Filter{State: queue.Delayed}))
	require.Len(r, delayed, 1)
	return delayed[0].ID
}

// batchSucceeds has unique jobs, which need the most operations, and a first producer that gives up.
func batchSucceeds(r *batchRig) {
	items := numberedJobs(manyJobs)
	for i := range items {
		items[i].Opts = []queue.EnqueueOption{queue.Unique(items[i].Key)}
	}
	require.ErrorIs(r, r.set.Start(r.ctx, batchID, "data", func(b *batch.Batch) error {
		require.NoError(r, batch.AddAll(r.ctx, b, r.jobs, items[:50]...))
		return errGaveUp
	}), errGaveUp)
	r.start(batchID, items)
	require.Len(r, collectAll(r.T, r.jobs.Items(r.ctx, queue.Filter{})), manyJobs)

	r.work(func(context.Context, *queue.Job[int]) error { return nil })
	r.follow()
	status, err := r.set.Wait(r.ctx, batchID)
	require.NoError(r, err)
	require.Equal(r, manyJobs, status.Succeeded)
	r.requireFollowUp("success: 300 succeeded, 0 failed")
	require.Empty(r, r.keys(layout.QueuePrefix(r.jobs.Name())+layout.QueueResults))
}

func batchFails(r *batchRig) {
	const ttl = 10 * time.Millisecond
	r.start(batchID, []batch.Item[int]{
		{Key: "good"},
		{Key: string(batch.Dead), Value: -1},
		{Key: string(batch.Expired), Opts: []queue.EnqueueOption{queue.TTL(ttl)}},
		{Key: string(batch.Removed), Opts: []queue.EnqueueOption{queue.Delay(time.Hour)}},
	})
	require.NoError(r, r.jobs.Cancel(r.ctx, r.delayedJob()))
	backoff.Sleep(r.ctx, 2*ttl)
	r.work(func(_ context.Context, j *queue.Job[int]) error {
		if j.Value < 0 {
			return queue.Discard(errors.New("no such photo"))
		}
		return nil
	})
	r.follow()
	r.requireFollowUp("failure: 1 succeeded, 3 failed")
	failures := r.failures()
	require.Len(r, failures, 3)
	for _, f := range failures {
		require.EqualValues(r, f.Key, f.Reason)
		if f.Reason == batch.Dead {
			require.Contains(r, f.Error, "no such photo")
		}
	}
}

// batchGrows crawls pages of which each has two links, and is linked twice.
func batchGrows(r *batchRig) {
	const pages = 32
	r.start(batchID, numberedJobs(1))
	r.follow()
	r.work(func(ctx context.Context, j *queue.Job[int]) error {
		first := 2 * j.Value % pages
		return batch.AddAll(ctx, r.set.Of(j.RawJob), r.jobs, numberedJobs(pages)[first:first+2]...)
	})
	r.requireFollowUp("success: 32 succeeded, 0 failed")
}

func batchIsCanceled(r *batchRig) {
	r.start(batchID, numberedJobs(manyJobs))
	r.start("other", numberedJobs(1))
	require.NoError(r, r.set.Cancel(r.ctx, batchID))
	require.Len(r, collectAll(r.T, r.jobs.Items(r.ctx, queue.Filter{})), 1)

	status, err := r.set.Wait(r.ctx, batchID)
	require.ErrorIs(r, err, batch.ErrFailed)
	require.True(r, status.Canceled)
	require.Len(r, r.failures(), manyJobs)
	info, err := r.set.FollowUpJob(r.ctx, batchID)
	require.NoError(r, err)
	require.Equal(r, queue.Ready, info.State)
	r.follow()
	r.requireFollowUp("failure: 0 succeeded, 300 failed")
}

// skipLeavesOutADuplicate has a job whose unique key belongs to a job of no batch.
func skipLeavesOutADuplicate(r *batchRig) {
	_, err := r.jobs.Enqueue(r.ctx, 0, queue.Unique("taken"), queue.Delay(time.Hour))
	require.NoError(r, err)
	ignoreDuplicate := func(b *batch.Batch) error {
		require.ErrorIs(r, batch.Add(r.ctx, b, r.jobs, "duplicate", 0, queue.Unique("taken")), queue.ErrDuplicate)
		return batch.AddAll(r.ctx, b, r.jobs, numberedJobs(2)...)
	}
	require.ErrorIs(r, r.set.Create(r.ctx, batchID, "data", ignoreDuplicate), queue.ErrDuplicate)
	require.False(r, r.status(batchID).Sealed)

	require.NoError(r, r.set.Create(r.ctx, batchID, "data", func(album *batch.Batch) error {
		require.NoError(r, ignoreDuplicate(album))
		album.Skip(r.jobs.Name(), "duplicate")
		return nil
	}))
	r.work(func(context.Context, *queue.Job[int]) error { return nil })
	r.follow()
	r.requireFollowUp("success: 2 succeeded, 0 failed")
	require.Len(r, r.jobsIn(queue.Delayed), 1)
}

func batchAwaitsARedrive(r *batchRig) {
	r.start(batchID, []batch.Item[int]{{Key: "dies"}, {Key: "last", Opts: []queue.EnqueueOption{queue.Delay(time.Hour)}}})
	var repaired atomic.Bool
	r.work(func(context.Context, *queue.Job[int]) error {
		if !repaired.Load() {
			return queue.Discard(errors.New("broken"))
		}
		return nil
	})
	r.follow()
	r.await("the failure", func() bool { return len(r.failures()) > 0 })

	repaired.Store(true)
	_, err := r.jobs.Dead().Redrive(r.ctx, r.failures()[0].Job)
	require.NoError(r, err)
	require.NoError(r, r.jobs.Reschedule(r.ctx, r.delayedJob(), time.Now()))
	r.requireFollowUp("success: 2 succeeded, 0 failed")
}

// batchesAreListed has more open batches than one request counts.
func batchesAreListed(r *batchRig) {
	const open = 45
	for i := range open {
		r.start(fmt.Sprint("open-", i), numberedJobs(2))
	}
	for _, id := range []string{"b", "c", "a"} {
		r.start(id, nil)
		_, err := r.set.Wait(r.ctx, id)
		require.NoError(r, err)
	}
	sets, err := batch.Sets(r.ctx, r.client)
	require.NoError(r, err)
	require.Equal(r, []string{batchSet}, sets)
	set, err := batch.OpenExisting(r.ctx, r.client, batchSet)
	require.NoError(r, err)

	listed := collectAll(r.T, set.List(r.ctx))
	require.Len(r, listed, open+3)
	for _, status := range listed[:open] {
		require.Equal(r, 2, status.Pending, status.ID)
	}
	latest, err := set.Latest(r.ctx, 2)
	require.NoError(r, err)
	require.Len(r, latest, 2)
	require.Equal(r, []string{"a", "c"}, []string{latest[0].ID, latest[1].ID})
	stats, err := set.Stats(r.ctx)
	require.NoError(r, err)
	require.Equal(r, batch.Stats{Open: open, Ended: 3}, stats)
}

// batchesAreDeleted has more batches than one transaction deletes.
func batchesAreDeleted(r *batchRig) {
	const batches = 45
	r.open(batch.WithKeep(time.Millisecond))
	for i := range batches {
		r.start(fmt.Sprint(i), numberedJobs(1))
	}
	_, err := r.jobs.Purge(r.ctx, queue.Filter{})
	require.NoError(r, err)
	r.follow()
	r.await("the cleanup", func() bool { return len(r.keys(layout.BatchRoot)) == 1 })
	require.Contains(r, r.keys(layout.BatchRoot)[0].Key, "/collector/")
	require.Len(r, r.keys("followed/"), batches)
}
