package rows

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

const (
	uniqueKey = "key"
	// oldJob holds uniqueKey until the subject replaces it.
	oldJob = "old"
	// rivalJob is the job with uniqueKey that another client enqueues.
	rivalJob = "rival"
	// bystanderJob has another unique key. It is gone only if the fault has removed the queue.
	bystanderJob = "bystander"
)

func keyedRows() []sweep.Row {
	return []sweep.Row{
		cancelUniqueRow("", time.Hour),
		cancelUniqueRow("/ready", 0),
		replaceRow("Queue.Enqueue/replace", time.Hour, replacer{enqueue: replaceByEnqueue, resolves: true}),
		replaceRow("Queue.Enqueue/replace-ready", 0, replacer{enqueue: replaceByEnqueue, resolves: true}),
		replaceRow("Queue.EnqueueBatch/replace", time.Hour, replacer{enqueue: replaceInBatch, resolves: true}),
		replaceRow("Queue.EnqueueTx/replace", time.Hour, replacer{enqueue: replaceInTx}),
		replaceRow("Producer.Send/replace", time.Hour, replacer{enqueue: replaceByProducer, resolves: true, continues: true}),
	}
}

// keyState is what one listing of the queue shows of uniqueKey.
type keyState struct {
	jobs      []queue.Info // that were enqueued with the key
	queueKept bool         // the bystander is there
}

// has reports whether one of the key's jobs has the value.
func (s keyState) has(value string) bool {
	return slices.ContainsFunc(s.jobs, func(in queue.Info) bool { return hasValue(in, value) })
}

// holdKey enqueues the bystander, and a job that holds uniqueKey.
func (t queueTrial) holdKey(value string, delay time.Duration) queue.ID {
	t.enqueue(bystanderJob, queue.Unique(bystanderJob), queue.Delay(time.Hour))
	return t.enqueue(value, queue.Unique(uniqueKey), queue.Delay(delay))
}

// readKey lists the queue. It checks that the key has at most one job, and that the bystander was not removed.
func (t queueTrial) readKey() (s keyState) {
	for _, in := range t.items(queue.Filter{}) {
		switch {
		case hasValue(in, bystanderJob):
			s.queueKept = true
		case hasValue(in, oldJob), hasValue(in, subjectJob), hasValue(in, rivalJob):
			s.jobs = append(s.jobs, in)
		}
	}
	assert.LessOrEqual(t, len(s.jobs), 1, "jobs with one unique key")
	assert.True(t, s.queueKept || t.Destroyed(), "the job of another key is gone")
	return s
}

// enqueueRival enqueues a job with uniqueKey as another client, and reports whether the key was free.
func (t queueTrial) enqueueRival() bool {
	_, err := t.other.Enqueue(t.Ctx, rivalJob, queue.Unique(uniqueKey), queue.Delay(time.Hour))
	require.NoError(t, ignore(err, queue.ErrDuplicate))
	return err == nil
}

// keyWorks is works, after a check that the key is free exactly if it has no job, and that it leads to its job.
func (t queueTrial) keyWorks(ctx context.Context) error {
	wasFree := len(t.readKey().jobs) == 0
	assert.Equal(t, wasFree, t.enqueueRival(), "whether the key is free")
	removed, err := t.other.CancelUnique(ctx, uniqueKey)
	if err != nil {
		return err
	}
	assert.True(t, removed, "the key does not lead to its job")
	assert.Empty(t, t.readKey().jobs, "jobs of the key after its removal")
	return t.works(ctx)
}

// cancelUniqueRow removes the subject, which has the delay. The other writer moves the subject, or takes the key if
// the subject is gone. A resent request must not remove that writer's job.
func cancelUniqueRow(situation string, delay time.Duration) sweep.Row {
	return queueRow("Queue.CancelUnique"+situation, func(t queueTrial, op *sweep.Op) {
		id := t.holdKey(subjectJob, delay)
		var rivalStays atomic.Bool
		op.Call = func(ctx context.Context) error {
			removed, err := t.q.CancelUnique(ctx, uniqueKey)
			if err != nil {
				assert.False(t, removed, "removed, with the error: %v", err)
				return err
			}
			if !removed && !t.readKey().queueKept {
				return queue.ErrNotFound // the fault has removed the job
			}
			assert.True(t, removed, "the call reports that the key had no job")
			return nil
		}
		op.Repeat = func(ctx context.Context) error {
			rivalStays.Store(false) // a new call removes whichever job has the key
			return errorOf(t.q.CancelUnique(ctx, uniqueKey))
		}
		op.Interfere = func() {
			if t.enqueueRival() {
				rivalStays.Store(true)
				return
			}
			require.NoError(t, t.other.Reschedule(t.Ctx, id, time.Now().Add(2*time.Hour)))
		}
		op.Effects = func() int {
			s := t.readKey()
			rivalRemoved := rivalStays.Load() && !s.has(rivalJob)
			return sweep.Count(!s.has(subjectJob)) + sweep.Count(rivalRemoved)
		}
		op.Works = t.keyWorks
		op.Resolves = true
	})
}

// replacer is a way to enqueue the subject with options.
type replacer struct {
	enqueue  func(ctx context.Context, t queueTrial, opts []queue.EnqueueOption) (queue.ID, error)
	resolves bool // see sweep.Op
	// continues says that the job is still sent after its caller has given up. It could replace that of a repeated call.
	continues bool
}

// replaceRow puts the subject in the place of a job that has the delay. The other writer replaces the key's job too.
// If that is the subject, a resent request must not bring it back.
func replaceRow(name string, delay time.Duration, way replacer) sweep.Row {
	return queueRow(name, func(t queueTrial, op *sweep.Op) {
		t.holdKey(oldJob, delay)
		opts := []queue.EnqueueOption{queue.Unique(uniqueKey), queue.Replace(), queue.Delay(time.Hour)}
		var superseded atomic.Bool // the other writer has replaced the subject
		var returned atomic.Pointer[queue.ID]
		op.Call = func(ctx context.Context) error {
			id, err := way.enqueue(ctx, t, opts)
			assert.NotErrorIs(t, err, queue.ErrDuplicate)
			if err == nil {
				returned.Store(&id)
			}
			return err
		}
		if !way.continues {
			op.Repeat = func(ctx context.Context) error {
				superseded.Store(false) // a new call replaces whichever job has the key
				return op.Call(ctx)
			}
		}
		op.Interfere = func() {
			superseded.Store(t.readKey().has(subjectJob))
			t.enqueue(rivalJob, opts...)
		}
		op.Effects = func() int {
			s := t.readKey()
			assert.False(t, s.queueKept && len(s.jobs) == 0, "the old job is gone, and no job has replaced it")
			if id := returned.Load(); id != nil && s.has(subjectJob) {
				assert.Equal(t, *id, s.jobs[0].ID, "the key's job is not the one that the last call returned")
			}
			return sweep.Count(s.has(subjectJob)) + sweep.Count(superseded.Load())
		}
		op.Works = t.keyWorks
		op.Resolves = way.resolves
	})
}

func replaceByEnqueue(ctx context.Context, t queueTrial, opts []queue.EnqueueOption) (queue.ID, error) {
	return t.q.Enqueue(ctx, subjectJob, opts...)
}

func replaceInBatch(ctx context.Context, t queueTrial, opts []queue.EnqueueOption) (queue.ID, error) {
	ids, err := t.q.EnqueueBatch(ctx, queue.Item[string]{Value: "first"}, queue.Item[string]{Value: subjectJob, Opts: opts})
	if err != nil {
		return "", err
	}
	return ids[1], nil
}

func replaceInTx(ctx context.Context, t queueTrial, opts []queue.EnqueueOption) (id queue.ID, _ error) {
	err := t.Client.Update(ctx, func(tx *client.Tx) (err error) {
		id, err = t.q.EnqueueTx(tx, subjectJob, opts...)
		return err
	})
	return id, err
}

func replaceByProducer(ctx context.Context, t queueTrial, opts []queue.EnqueueOption) (queue.ID, error) {
	p, err := t.q.Producer(queue.WithLinger(time.Minute))
	require.NoError(t, err)
	pending, err := p.Send(ctx, subjectJob, opts...)
	if err != nil {
		return "", err
	}
	_ = p.Close(ctx) // the outcome is the job's
	return pending.Wait(ctx)
}
