package compatibility_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// This file has the cases of runBatches for Retry.

func (r *batchRig) requireRetry(redriven int) {
	n, err := r.set.Retry(r.ctx, batchID)
	require.NoError(r, err)
	require.Equal(r, redriven, n)
}

// requireRefusal also checks that the call has left the batch and the dead letters alone.
func (r *batchRig) requireRefusal(id string, want error) {
	before := r.status(id)
	letters := r.jobsIn(queue.Dead)
	n, err := r.set.Retry(r.ctx, id)
	require.ErrorIs(r, err, want, id)
	require.Zero(r, n, id)
	require.Equal(r, before, r.status(id))
	require.Equal(r, letters, r.jobsIn(queue.Dead))
}

// retrySucceeds has more dead jobs than fit into one transaction. The odd jobs die until the repair.
func retrySucceeds(r *batchRig) {
	const byHand, crawler = 1, 3
	r.open(batch.AllowRetry())
	var repaired atomic.Bool
	r.work(func(ctx context.Context, j *queue.Job[int]) error {
		if j.Value%2 == 1 && !repaired.Load() {
			return discardAll(ctx, j)
		}
		j.Tx().Put(fmt.Sprint("done/", j.Value), nil)
		if j.Value == crawler { // the batch has had all but the last
			return batch.AddAll(ctx, r.set.Of(j.RawJob), r.jobs, numberedJobs(manyJobs+1)...)
		}
		return nil
	})
	r.follow()
	require.NoError(r, r.create(batchID, numberedJobs(manyJobs)))
	r.requireFollowUp("failure: 150 succeeded, 150 failed")
	r.requireRetry(150)
	r.requireNthFollowUp(2, "failure: 150 succeeded, 150 failed")
	require.True(r, r.status(batchID).Retryable)

	repaired.Store(true)
	for _, f := range r.failures() {
		if f.Key == fmt.Sprint(byHand) {
			_, err := r.jobs.Dead().Redrive(r.ctx, f.Job)
			require.NoError(r, err)
		}
	}
	r.await("the job that was redriven by hand", func() bool { return len(r.keys("done/")) == 151 })
	r.requireRetry(149)
	r.requireNthFollowUp(3, "success: 301 succeeded, 0 failed")
	for _, done := range r.keys("done/") {
		require.EqualValues(r, 1, done.Version, done.Key)
	}
	require.Empty(r, r.keys(layout.BatchPrefix(batchSet)+layout.BatchJobs))
	require.Empty(r, r.keys(layout.QueuePrefix(r.jobs.Name())+layout.QueueResults))

	succeeded := r.status(batchID)
	require.False(r, succeeded.Retryable)
	r.requireRetry(0)
	require.Equal(r, succeeded, r.status(batchID))
}

func retryWaitsForTheFollowUp(r *batchRig) {
	r.open(batch.AllowRetry())
	r.createUnsealed(batchID, nil)
	r.requireRefusal(batchID, batch.ErrBusy)

	r.work(discardAll)
	require.NoError(r, r.create(batchID, numberedJobs(2)))
	_, err := r.set.Wait(r.ctx, batchID)
	require.ErrorIs(r, err, batch.ErrFailed)
	r.requireRefusal(batchID, batch.ErrBusy)

	r.follow()
	r.requireFollowUp("failure: 0 succeeded, 2 failed")
	r.requireRetry(2)
	r.requireNthFollowUp(2, "failure: 0 succeeded, 2 failed")
}

// retryIsRefused gives each batch a dead letter that could be redriven.
func retryIsRefused(r *batchRig) {
	_, err := r.set.Retry(r.ctx, "missing")
	require.ErrorIs(r, err, batch.ErrNotFound)
	delayed := batch.Item[int]{Key: "delayed", Opts: []queue.EnqueueOption{queue.Delay(time.Hour)}}

	r.start("without AllowRetry", numberedJobs(1))
	r.open(batch.AllowRetry())
	r.start("removed job", append(numberedJobs(1), delayed))
	require.NoError(r, r.jobs.Cancel(r.ctx, r.delayedJob()))
	r.start("canceled", append(numberedJobs(1), delayed))
	r.start(batchID, numberedJobs(2)) // loses a letter
	r.work(discardAll)
	r.await("the dead letters", func() bool { return len(r.jobsIn(queue.Dead)) == 5 })
	require.NoError(r, r.set.Cancel(r.ctx, "canceled"))

	r.follow()
	r.requireFollowUp("failure: 0 succeeded, 2 failed")
	require.NoError(r, r.jobs.Cancel(r.ctx, r.failures()[1].Job))
	for _, id := range []string{"without AllowRetry", "removed job", "canceled", batchID} {
		_, err := r.set.WaitFollowUp(r.ctx, id)
		require.ErrorIs(r, err, batch.ErrFailed)
		r.requireRefusal(id, batch.ErrNotRetryable)
	}
}
