package compatibility_test

import (
	"context"
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// This file has the cases of runBatches that use an ID again.

// shortestKeep is longer than the time for which a batch is kept at least, whatever WithKeep says.
const shortestKeep = 7*time.Second + 100*time.Millisecond

var errGaveUp = errors.New("gave up")

func (r *batchRig) create(id string, items []batch.Item[int]) error {
	return r.set.Create(r.ctx, id, "data", r.adding(items))
}

// createUnsealed is a Create whose producer gives up after it has added the items.
func (r *batchRig) createUnsealed(id string, items []batch.Item[int]) {
	err := r.set.Create(r.ctx, id, "data", func(b *batch.Batch) error {
		require.NoError(r, r.adding(items)(b))
		return errGaveUp
	})
	require.ErrorIs(r, err, errGaveUp)
}

func (r *batchRig) status(id string) batch.Status {
	status, err := r.set.Status(r.ctx, id)
	require.NoError(r, err)
	return status
}

func (r *batchRig) jobsIn(state queue.State) []queue.Info {
	return collectAll(r.T, r.jobs.Items(r.ctx, queue.Filter{State: state}))
}

// cancelFollowUp removes the waiting follow-up of an ended batch.
func (r *batchRig) cancelFollowUp(id string) {
	info, err := r.set.FollowUpJob(r.ctx, id)
	require.NoError(r, err)
	followUps, err := queue.Open[batch.Ended[string]](r.ctx, r.client, batch.FollowUpQueue(batchSet))
	require.NoError(r, err)
	require.NoError(r, followUps.Cancel(r.ctx, info.ID))
}

func discardAll(context.Context, *queue.Job[int]) error { return queue.Discard(errors.New("broken")) }

func createReportsATakenID(r *batchRig) {
	r.createUnsealed(batchID, numberedJobs(1))
	require.ErrorIs(r, r.set.Create(r.ctx, batchID, "other data", r.adding(numberedJobs(5))), batch.ErrInvalid)
	require.ErrorIs(r, r.create(batchID, []batch.Item[int]{{Key: "0", Value: 1}}), batch.ErrInvalid, "another value")
	require.NoError(r, r.create(batchID, numberedJobs(2)), "the same data continues the batch")
	require.ErrorIs(r, r.create(batchID, numberedJobs(5)), batch.ErrExists, "sealed")
	require.Len(r, r.jobsIn(queue.Ready), 2)

	r.createUnsealed("canceled", nil)
	require.NoError(r, r.set.Cancel(r.ctx, "canceled"))
	require.ErrorIs(r, r.create("canceled", nil), batch.ErrExists)

	r.work(func(context.Context, *queue.Job[int]) error { return nil })
	r.follow()
	r.requireFollowUp("success: 2 succeeded, 0 failed")
	require.ErrorIs(r, r.create(batchID, numberedJobs(5)), batch.ErrExists, "ended")
}

// deleteFreesAnID has more dead jobs than one transaction deletes the results of.
func deleteFreesAnID(r *batchRig) {
	r.open(batch.AllowRetry())
	require.NoError(r, r.set.Delete(r.ctx, batchID), "a missing batch")
	require.NoError(r, r.create(batchID, numberedJobs(manyJobs)))
	require.ErrorIs(r, r.set.Delete(r.ctx, batchID), batch.ErrBusy, "open")
	r.work(func(ctx context.Context, j *queue.Job[int]) error {
		if j.Value < manyJobs/2 {
			return nil
		}
		return discardAll(ctx, j)
	})
	_, err := r.set.Wait(r.ctx, batchID)
	require.ErrorIs(r, err, batch.ErrFailed)
	require.ErrorIs(r, r.set.Delete(r.ctx, batchID), batch.ErrBusy, "the follow-up waits")

	r.cancelFollowUp(batchID)
	require.NoError(r, r.set.Delete(r.ctx, batchID))
	require.Empty(r, r.keys(layout.BatchRoot))
	require.Empty(r, r.keys(layout.QueuePrefix(r.jobs.Name())+layout.QueueResults))
	require.Empty(r, r.jobsIn(queue.Dead))

	require.NoError(r, r.create(batchID, numberedJobs(3)))
	r.follow()
	r.requireFollowUp("success: 3 succeeded, 0 failed")
}

// stagesRunAgain replaces a first stage whose second stage has an output and a dead letter.
func stagesRunAgain(r *batchRig) {
	first, err := batch.Open[string](r.ctx, r.client, "first")
	require.NoError(r, err)
	startSecond := func(ctx context.Context, j *queue.Job[batch.Ended[string]]) error {
		return r.set.Start(ctx, batchID, j.Value.Data, r.adding(numberedJobs(2)))
	}
	r.background(func() error {
		return first.Run(r.ctx, batch.FollowUp[string]{OnSuccess: startSecond, OnFailure: startSecond})
	})
	r.work(func(ctx context.Context, j *queue.Job[int]) error {
		if j.Value == 0 {
			return discardAll(ctx, j)
		}
		j.Tx().Put(r.set.Outputs(batchID)+string(j.ID), nil)
		return nil
	})
	var earlier string
	for range 2 {
		require.NoError(r, first.Delete(r.ctx, batchID))
		require.NoError(r, first.Create(r.ctx, batchID, "data", r.adding(nil)))
		_, err := first.WaitFollowUp(r.ctx, batchID)
		require.NoError(r, err)
		_, err = r.set.Wait(r.ctx, batchID)
		require.ErrorIs(r, err, batch.ErrFailed)
		r.cancelFollowUp(batchID)

		require.Len(r, r.jobsIn(queue.Dead), 1)
		outputs := r.keys(r.set.Outputs(batchID))
		require.Len(r, outputs, 1)
		require.NotEqual(r, earlier, outputs[0].Key)
		earlier = outputs[0].Key
	}
}

// expiredIDIsFree has no Run, which would delete the batches itself. They expire in the order of their ends.
func expiredIDIsFree(r *batchRig) {
	r.open(batch.WithKeep(time.Millisecond))
	for _, id := range []string{"followed-later", "started", "created"} {
		r.start(id, nil)
		_, err := r.set.Wait(r.ctx, id)
		require.NoError(r, err)
	}
	r.cancelFollowUp("started")
	r.cancelFollowUp("created")

	require.True(r, backoff.Sleep(r.ctx, time.Until(r.status("created").Ended.Add(shortestKeep))))
	require.NoError(r, r.create("created", numberedJobs(2)))
	require.Equal(r, 2, r.status("created").Pending)
	r.start("started", numberedJobs(3))
	require.Equal(r, 3, r.status("started").Pending)
	require.ErrorIs(r, r.create("followed-later", nil), batch.ErrExists, "its follow-up keeps it")
}
