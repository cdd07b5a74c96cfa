package rows

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// These rows begin with a batch that allows a retry. Its job "first" has succeeded, and its subject is a dead letter.

const (
	// neighborID is a batch whose keys sort right after those of batchID.
	neighborID = batchID + "2"
	// sweepTime is enough for a few sweeps.
	sweepTime = 600 * time.Millisecond
)

// startFailing starts that batch. It also has a pending job "last" in each of the further queues.
func (t batchTrial) startFailing(further ...*jobQueue) {
	require.NoError(t, t.open(t.Other, batch.AllowRetry()).Create(t.Ctx, batchID, "data", func(b *batch.Batch) error {
		for _, q := range further {
			require.NoError(t, batch.Add(t.Ctx, b, q, "last", "last"))
		}
		return batch.AddAll(t.Ctx, b, t.jobs.other, batchItems("first", subjectJob)...)
	}))
	t.finishNext(t.jobs.other, "first", nil)
	t.finishNext(t.jobs.other, subjectJob, queue.Discard(errors.New("failed")))
}

// finishNext ends the next job of a queue, which must have the value.
func (t batchTrial) finishNext(q *jobQueue, value string, outcome error) {
	deliveries, release, err := q.Receive(t.Ctx, 1)
	require.NoError(t, err)
	defer release()
	require.Equal(t, value, deliveries[0].Value, "the next job")
	require.NoError(t, deliveries[0].Finish(t.Ctx, outcome))
}

// sweepBriefly sweeps a batch that need not end.
func (t batchTrial) sweepBriefly() {
	ctx, cancel := context.WithTimeout(t.Ctx, sweepTime)
	defer cancel()
	_, _ = t.otherSet.Wait(ctx, batchID) // the caller reads the status
}

// endAndFollow ends the batch, and removes its one follow-up.
func (t batchTrial) endAndFollow() {
	t.end()
	followUps, err := queue.Open[batch.Ended[string]](t.Ctx, t.Other, batch.FollowUpQueue(sweep.Name))
	require.NoError(t, err)
	purged, err := followUps.Purge(t.Ctx, queue.Filter{})
	require.NoError(t, err)
	require.Equal(t, 1, purged, "follow-ups of one end")
}

// versions returns the revision of each key.
func (t batchTrial) versions() map[string]client.Revision {
	versions := make(map[string]client.Revision)
	for _, kv := range t.Keys("") {
		versions[kv.Key] = kv.ModRevision
	}
	return versions
}

// forbidPartialEffects requires that a call whose error is not client.ErrUncertain has changed no key.
func (t batchTrial) forbidPartialEffects(op *sweep.Op) {
	call := op.Call
	interfere := op.Interfere
	var interfered atomic.Bool
	op.Interfere = func() {
		interfered.Store(true)
		interfere()
	}
	op.Call = func(ctx context.Context) error {
		before := t.versions()
		err := call(ctx)
		refused := err != nil && !errors.Is(err, client.ErrUncertain)
		if refused && !t.Destroyed() && !interfered.Load() {
			require.Equal(t, before, t.versions(), "keys after the error: %v", err)
		}
		return err
	}
}

// deleteBatch has its effect when the header is gone. Nothing of the batch may be left then.
func deleteBatch(t batchTrial, op *sweep.Op) {
	require.NoError(t, errorOf(t.Other.Put(t.Ctx, t.otherSet.Outputs(batchID)+"first", nil)))
	op.Call = func(ctx context.Context) error { return t.set.Delete(ctx, batchID) }
	op.Effects = func() int {
		if t.status().ID != "" {
			return 0
		}
		require.Empty(t, t.Keys(setPrefix+layout.BatchJobs+batchID+"/"), "jobs and outputs of the deleted batch")
		require.Empty(t, t.Keys(setPrefix+layout.BatchExpiries), "expiry of the deleted batch")
		require.Empty(t, t.Keys(queuePrefix+layout.QueueResults), "results of the deleted batch")
		require.Empty(t, t.Keys(queuePrefix+layout.QueueDead), "dead letters of the deleted batch")
		require.Empty(t, t.Keys(queuePrefix+layout.QueueItems), "redriven jobs of the deleted batch")
		return 1
	}
	op.Keeps = []string{layout.QueueRoot, setPrefix + layout.BatchOpen + neighborID, setPrefix + layout.BatchJobs + neighborID}
	t.forbidPartialEffects(op)
}

func (t batchTrial) startNeighbor() {
	require.NoError(t, t.otherSet.Create(t.Ctx, neighborID, "data", func(*batch.Batch) error { return nil }))
}

// deleteFailedBatch leaves another batch in the set. The other writer retries, and only one of the two calls may succeed.
func deleteFailedBatch(t batchTrial, op *sweep.Op) {
	t.startFailing()
	t.endAndFollow()
	t.startNeighbor()
	var retried atomic.Bool
	op.Interfere = func() {
		_, err := t.otherSet.Retry(t.Ctx, batchID)
		require.NoError(t, ignore(ignore(err, batch.ErrNotFound), batch.ErrNotRetryable))
		retried.Store(err == nil)
	}
	op.Works = func(ctx context.Context) error {
		if retried.Load() {
			t.requireSuccess()
		}
		if !t.Destroyed() {
			require.NoError(t, errorOf(t.otherSet.Status(t.Ctx, neighborID)))
		}
		return t.set.Delete(ctx, batchID)
	}
	deleteBatch(t, op)
	op.Keeps = append(op.Keeps, setPrefix+layout.BatchSet)
}

// deleteRedrivenBatch lets the other writer redrive the dead letter by hand.
func deleteRedrivenBatch(t batchTrial, op *sweep.Op) {
	deleteLastBatch(t, op)
	op.Interfere = func() { require.NoError(t, errorOf(t.jobs.other.Redrive(t.Ctx, queue.Filter{State: queue.Dead}))) }
}

// deleteLastBatch also deletes the key by which tools find the set, unless the other writer has started a batch.
func deleteLastBatch(t batchTrial, op *sweep.Op) {
	t.startFailing()
	t.endAndFollow()
	op.Interfere = t.startNeighbor
	op.Works = func(ctx context.Context) error {
		if err := t.set.Delete(ctx, batchID); err != nil {
			return err
		}
		sets, err := batch.Sets(t.Ctx, t.Other)
		require.NoError(t, err)
		require.Len(t, sets, len(t.Keys(setPrefix+layout.BatchOpen)), "sets")
		return nil
	}
	deleteBatch(t, op)
	op.Keeps = append(op.Keeps, setPrefix+layout.BatchSet)
}

// requireSuccess runs the redriven subject, which must be the only job. The batch must then succeed with one follow-up.
func (t batchTrial) requireSuccess() {
	require.Len(t, t.Keys(queuePrefix+layout.QueueItems), 1, "jobs that run again")
	t.finishNext(t.jobs.other, subjectJob, nil)
	ctx, cancel := context.WithTimeout(t.Ctx, time.Minute/2) // less than a hold that was not released
	defer cancel()
	require.NoError(t, errorOf(t.otherSet.Wait(ctx, batchID)))
	require.Empty(t, t.Keys(queuePrefix+layout.QueueResults), "results that were not counted")
	t.endAndFollow()
}

// retryBatch has its effect when the subject is queued again. The batch has a number of jobs, which all succeed in the end.
func retryBatch(t batchTrial, op *sweep.Op, jobs int) {
	succeeded := false
	redriven := 0
	op.Call = func(ctx context.Context) error {
		n, err := t.set.Retry(ctx, batchID)
		redriven += n
		succeeded = err == nil
		return err
	}
	op.Effects = t.jobs.queued
	op.Works = func(ctx context.Context) error {
		if t.Destroyed() && t.status().ID == "" {
			return t.works(ctx)
		}
		require.True(t, redriven <= 1 || t.Destroyed(), "the calls report %d redriven jobs", redriven)
		if !succeeded || t.Destroyed() {
			if _, err := t.set.Retry(ctx, batchID); err != nil {
				return err
			}
		}
		require.Zero(t, t.status().Ended, "the end of the retried batch")
		require.Zero(t, t.followUps(), "follow-ups of the retried batch")
		t.requireSuccess()
		require.Equal(t, []int{0, jobs, 0}, countsOf(t.status()))
		require.Len(t, t.Keys(setPrefix+layout.BatchExpiries), 1, "expiries")
		return nil
	}
	t.forbidPartialEffects(op)
}

// retryEndedBatch opens a batch again. The other writer sweeps, which must not end the batch before the redrive.
func retryEndedBatch(t batchTrial, op *sweep.Op) {
	t.startFailing()
	t.endAndFollow()
	op.Interfere = t.sweepBriefly
	retryBatch(t, op, 2)
}

// retryOpenBatch redrives in a batch that has a pending job. The other writer finishes that job and sweeps, which ends the
// batch unless the call holds it already.
func retryOpenBatch(t batchTrial, op *sweep.Op) {
	further, err := queue.Open[string](t.Ctx, t.Other, "further", queue.WithShards(1))
	require.NoError(t, err)
	t.startFailing(further)
	for t.status().Failed == 0 {
		t.sweepBriefly()
	}
	op.Interfere = func() {
		t.finishNext(further, "last", nil)
		t.sweepBriefly()
		if !t.status().Ended.IsZero() {
			t.endAndFollow()
		}
	}
	retryBatch(t, op, 3)
	works := op.Works
	op.Works = func(ctx context.Context) error {
		if len(t.Keys(layout.QueuePrefix(further.Name())+layout.QueueItems)) > 0 {
			t.finishNext(further, "last", nil)
		}
		return works(ctx)
	}
}
