package rows

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

const (
	setPrefix = layout.BatchRoot + sweep.Name + "/"
	batchID   = "id"
)

var followUpPrefix = layout.QueuePrefix(batch.FollowUpQueue(sweep.Name))

type batchSet = batch.Set[string]

// batchTrial is a trial with a set and the queue of its jobs: set meets the fault, and otherSet does not.
type batchTrial struct {
	*sweep.Trial
	jobs          queueTrial
	set, otherSet *batchSet
}

func batchRows() []sweep.Row {
	return []sweep.Row{
		{Name: "batch.Open", Setup: openBatches},
		batchRow("Set.Start", startBatch),
		batchRow("Set.Start/expired", afterExpiry(startBatch)),
		batchRow("Set.Start/stage", replaceStage),
		batchRow("Set.Create", createBatch),
		batchRow("Set.Create/expired", afterExpiry(createBatch)),
		addRow("Add", func(ctx context.Context, b *batch.Batch, q *jobQueue) error {
			return batch.Add(ctx, b, q, subjectJob, subjectJob, queue.Unique("key"))
		}),
		addRow("AddAll", func(ctx context.Context, b *batch.Batch, q *jobQueue) error {
			return batch.AddAll(ctx, b, q, batchItems("parent", "first", subjectJob, subjectJob)...)
		}),
		batchRow("Set.Cancel", cancelBatch),
		batchRow("Set.Wait", awaitBatch),
		batchRow("Set.WaitFollowUp", awaitFollowUp),
		batchRow("Set.Run", followBatch),
		batchRow("Set.Delete", deleteFailedBatch),
		batchRow("Set.Delete/last", deleteLastBatch),
		batchRow("Set.Delete/redriven", deleteRedrivenBatch),
		batchRow("Set.Retry", retryEndedBatch),
		batchRow("Set.Retry/open", retryOpenBatch),
	}
}

func batchRow(name string, complete func(t batchTrial, op *sweep.Op)) sweep.Row {
	return sweep.Row{Name: "batch." + name, Setup: func(trial *sweep.Trial) sweep.Op {
		t := newBatchTrial(trial)
		op := sweep.Op{
			Resolves: true,
			Recreate: t.jobs.op().Recreate,
			Works:    t.works,
			Keys:     []string{strings.TrimSuffix(setPrefix, "/")},
			Keeps: []string{
				layout.QueueRoot, effectKey,
				setPrefix + "set", setPrefix + "e/", setPrefix + "x/", setPrefix + "j/" + batchID + "/f/",
			},
		}
		complete(t, &op)
		if op.Repeat == nil {
			op.Repeat = op.Call
		}
		return op
	}}
}

func newBatchTrial(trial *sweep.Trial) batchTrial {
	t := batchTrial{Trial: trial, jobs: queueTrial{Trial: trial}}
	t.jobs.other = t.jobs.open(t.Other)
	t.jobs.q = t.jobs.open(t.Client)
	t.otherSet = t.open(t.Other)
	t.set = t.open(t.Client)
	return t
}

func (t batchTrial) open(c *client.Client, opts ...batch.Option) *batchSet {
	set, err := batch.Open[string](t.Ctx, c, sweep.Name, opts...)
	require.NoError(t, err)
	return set
}

// batchItems returns jobs whose keys are their values.
func batchItems(values ...string) (items []batch.Item[string]) {
	for _, v := range values {
		items = append(items, batch.Item[string]{Key: v, Value: v})
	}
	return items
}

func startWith(ctx context.Context, set *batchSet, q *jobQueue, values ...string) error {
	return set.Start(ctx, batchID, "data", func(b *batch.Batch) error { return batch.AddAll(ctx, b, q, batchItems(values...)...) })
}

// start starts the batch without a fault.
func (t batchTrial) start(values ...string) {
	require.NoError(t, startWith(t.Ctx, t.otherSet, t.jobs.other, values...))
}

// finishJob lets one job succeed.
func (t batchTrial) finishJob() {
	deliveries, release, err := t.jobs.other.Receive(t.Ctx, 1)
	require.NoError(t, err)
	defer release()
	require.NoError(t, deliveries[0].Ack(t.Ctx))
}

// status is zero if the batch does not exist.
func (t batchTrial) status() batch.Status {
	status, err := t.otherSet.Status(t.Ctx, batchID)
	require.NoError(t, ignore(err, batch.ErrNotFound))
	return status
}

func countsOf(s batch.Status) []int { return []int{s.Pending, s.Succeeded, s.Failed} }

// followUps counts those that are queued or have committed.
func (t batchTrial) followUps() int {
	return len(t.Keys(followUpPrefix+layout.QueueItems)) + t.jobs.commits()
}

// end sweeps the batch without a fault until it has ended.
func (t batchTrial) end() {
	require.NoError(t, ignore(errorOf(t.otherSet.Wait(t.Ctx, batchID)), batch.ErrFailed))
}

// works starts the batch if necessary, cancels it, and requires that it ends with one follow-up and without a job.
func (t batchTrial) works(ctx context.Context) error {
	if err := startWith(ctx, t.set, t.jobs.q, "probe"); ignore(err, batch.ErrExists) != nil {
		return err
	}
	if err := t.set.Cancel(ctx, batchID); err != nil {
		return err
	}
	if err := ignore(errorOf(t.set.Wait(ctx, batchID)), batch.ErrFailed); err != nil {
		return err
	}
	require.Equal(t, 1, t.followUps(), "follow-ups")
	require.Empty(t, t.Keys(queuePrefix+layout.QueueItems), "jobs that the batch does not know")
	require.Empty(t, t.Keys(queuePrefix+layout.QueueResults), "results that were not counted")
	return nil
}

func openBatches(t *sweep.Trial) sweep.Op {
	open := func(ctx context.Context) error { return errorOf(batch.Open[string](ctx, t.Client, sweep.Name)) }
	return sweep.Op{
		Call: open, Repeat: open,
		Effects: func() int { return len(t.Keys(followUpPrefix + layout.QueueConfig)) },
		Works: func(ctx context.Context) error {
			return errors.Join(open(ctx), queue.Delete(ctx, t.Client, batch.FollowUpQueue(sweep.Name)))
		},
	}
}

// startBatch counts the subjects of an open, sealed batch. The other writer is a producer that adds the same job and gives up.
func startBatch(t batchTrial, op *sweep.Op) { startBatchIn(t.handlerContext(), t, op) }

// startBatchIn makes the calls of both writers as attempts of one handler.
func startBatchIn(handler context.Context, t batchTrial, op *sweep.Op) {
	op.Keeps = append(op.Keeps, setPrefix+layout.BatchJobs+batchID+"/"+layout.BatchOrigin)
	op.Call = func(ctx context.Context) error {
		return startWith(inHandler{ctx, handler}, t.set, t.jobs.q, "first", subjectJob)
	}
	op.Effects = func() int {
		status := t.status()
		if !status.Sealed || !status.Ended.IsZero() {
			return 0
		}
		require.Equal(t, []int{2, 0, 0}, countsOf(status), "jobs of the sealed batch")
		return t.jobs.queued()
	}
	op.Interfere = func() {
		err := t.otherSet.Start(inHandler{t.Ctx, handler}, batchID, "data", t.addSubjectAndGiveUp)
		require.NoError(t, ignore(err, errGaveUp))
	}
}

var errGaveUp = errors.New("gave up")

// addSubjectAndGiveUp is the other writer's fill.
func (t batchTrial) addSubjectAndGiveUp(b *batch.Batch) error {
	require.NoError(t, batch.Add(t.Ctx, b, t.jobs.other, subjectJob, subjectJob))
	return errGaveUp
}

// createBatch is startBatch with Create. Only after an uncertain call may the next one find that the batch exists.
func createBatch(t batchTrial, op *sweep.Op) {
	startBatch(t, op)
	uncertain := false
	op.Call = func(ctx context.Context) error {
		err := t.set.Create(ctx, batchID, "data", func(b *batch.Batch) error {
			return batch.AddAll(ctx, b, t.jobs.q, batchItems("first", subjectJob)...)
		})
		if !uncertain {
			require.NotErrorIs(t, err, batch.ErrExists)
		}
		uncertain = errors.Is(err, client.ErrUncertain)
		return err
	}
	op.Repeat = func(ctx context.Context) error { return ignore(op.Call(ctx), batch.ErrExists) }
	op.Interfere = func() {
		err := t.otherSet.Create(t.Ctx, batchID, "data", t.addSubjectAndGiveUp)
		if errors.Is(err, batch.ErrExists) {
			require.True(t, t.status().Sealed, "the ID is taken only once the call has sealed the batch")
			return
		}
		require.ErrorIs(t, err, errGaveUp)
	}
}

// addRow adds the subject to a sealed batch, as the handler of one of its jobs does.
func addRow(name string, add func(context.Context, *batch.Batch, *jobQueue) error) sweep.Row {
	return batchRow(name, func(t batchTrial, op *sweep.Op) {
		t.start("parent")
		var parent *queue.RawJob
		for info, err := range t.jobs.other.Items(t.Ctx, queue.Filter{}) {
			require.NoError(t, err)
			parent = &queue.RawJob{ID: info.ID, Header: info.Header}
		}
		op.Call = func(ctx context.Context) error { return add(ctx, t.set.Of(parent), t.jobs.q) }
		op.Effects = t.jobs.queued
		op.Interfere = func() { require.NoError(t, batch.Add(t.Ctx, t.otherSet.Of(parent), t.jobs.other, "first", "first")) }
	})
}

// cancelBatch has its effect when the batch is canceled or deleted, and its job is gone. The other writer moves that job.
func cancelBatch(t batchTrial, op *sweep.Op) {
	t.start(subjectJob)
	id := t.jobs.subjects(false)[0].ID
	op.Call = func(ctx context.Context) error { return t.set.Cancel(ctx, batchID) }
	op.Effects = func() int {
		status := t.status()
		closed := status.Canceled || status.ID == ""
		return sweep.Count(closed && t.jobs.queued() == 0)
	}
	op.Resolves = false // like the queue's CancelAll
	op.Interfere = func() {
		require.NoError(t, ignore(t.jobs.other.Reschedule(t.Ctx, id, time.Now().Add(time.Hour)), queue.ErrNotFound))
	}
}

// awaitBatch ends a batch of which one job has succeeded and one was removed. The other writer sweeps too.
func awaitBatch(t batchTrial, op *sweep.Op) {
	t.start("first", subjectJob)
	require.NoError(t, t.jobs.other.Cancel(t.Ctx, t.jobs.subjects(false)[0].ID))
	t.finishJob()
	op.Call = func(ctx context.Context) error {
		status, err := t.set.Wait(ctx, batchID)
		if !errors.Is(err, batch.ErrFailed) {
			require.Error(t, err)
			return errors.Join(client.ErrUncertain, err) // an error of Wait does not say that the batch is open
		}
		require.Equal(t, []int{0, 1, 1}, countsOf(status))
		return nil
	}
	op.Effects = t.followUps
	op.Interfere = t.end
}

// awaitFollowUp waits for a batch whose follow-up the other client runs. The wait also ends if the follow-up is deleted
// before it has run, but not if the follow-up was lost with its cluster.
func awaitFollowUp(t batchTrial, op *sweep.Op) {
	t.start()
	t.end()
	followUps, err := queue.Open[batch.Ended[string]](t.Ctx, t.Other, batch.FollowUpQueue(sweep.Name))
	require.NoError(t, err)
	op.Call = func(ctx context.Context) error {
		var worker sync.WaitGroup
		defer worker.Wait()
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		worker.Go(func() { _ = followUps.Run(ctx, commitFollowUp) }) // without it, the wait fails
		if _, err := t.set.WaitFollowUp(ctx, batchID); err != nil {
			return errors.Join(client.ErrUncertain, err) // the follow-up may have run
		}
		return nil
	}
	var deleted atomic.Bool
	recreate := op.Recreate
	op.Recreate = func() {
		deleted.Store(true)
		recreate()
	}
	op.Effects = func() int { return max(t.jobs.commits(), sweep.Count(deleted.Load())) }
}

func commitFollowUp(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
	j.Tx().Put(effectKey, nil)
	return nil
}

// followBatch runs the set until the follow-up's transaction has committed. The other writer sweeps too.
func followBatch(t batchTrial, op *sweep.Op) {
	t.start(subjectJob)
	t.finishJob()
	followUp := batch.FollowUp[string]{
		OnSuccess: commitFollowUp,
		OnFailure: func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
			t.Errorf("the batch has failed: %+v", j.Value)
			return nil
		},
	}
	op.Call = func(ctx context.Context) error {
		return t.jobs.untilDone(ctx, func(ctx context.Context) error { return t.set.Run(ctx, followUp) }, t.jobs.commits)
	}
	op.Effects = t.jobs.commits
	op.Interfere = t.end
}
