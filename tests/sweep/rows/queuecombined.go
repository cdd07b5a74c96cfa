package rows

import (
	"context"
	"errors"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// combinedRows are the agent's combined enqueue, and the enqueue that settles it.
func combinedRows() []sweep.Row {
	return []sweep.Row{
		queueRow("Queue.EnqueueBatch/combined-first", func(t queueTrial, op *sweep.Op) { t.combined(1).enqueueOp(op) }),
		queueRow("Queue.EnqueueBatch/combined-next", func(t queueTrial, op *sweep.Op) {
			require.NoError(t, errorOf(fixture.EnqueueCombined(t.Ctx, t.other, t.combined(1).job.Request, "earlier")))
			t.combined(2).enqueueOp(op)
		}),
		queueRow("Queue.EnqueueBatch/combined-expired", func(t queueTrial, op *sweep.Op) { t.combined(2).enqueueOp(op) }),
		queueRow("Queue.Enqueue/combined-void", func(t queueTrial, op *sweep.Op) { t.combined(1).voidOp(op) }),
		queueRow("Queue.EnqueueBatch/combined-settled", func(t queueTrial, op *sweep.Op) { t.combined(1).settledOp(op) }),
	}
}

// combinedTrial is a trial whose subject is the second job of a combined request.
type combinedTrial struct {
	queueTrial
	job combined.Job
}

func (t queueTrial) combined(number uint64) combinedTrial {
	return combinedTrial{t, combined.Job{Request: combined.Request{Caller: "caller", Number: number}, Index: 1}}
}

func (t combinedTrial) request(ctx context.Context, q *jobQueue) error {
	ids, err := fixture.EnqueueCombined(ctx, q, t.job.Request, "first", subjectJob)
	if err == nil {
		t.checkID(ids[1])
	}
	return err
}

func (t combinedTrial) retry(ctx context.Context, q *jobQueue) error {
	id, _, err := fixture.RetryCombined(ctx, q, t.job, subjectJob)
	if err == nil {
		t.checkID(id)
	}
	return err
}

// checkID checks that a call has reported the subject's ID.
func (t combinedTrial) checkID(id queue.ID) {
	for _, subject := range t.subjects(false) {
		assert.Equal(t, subject.ID, id)
	}
}

// repeat is what a caller does after an error.
func (t combinedTrial) repeat(ctx context.Context) error {
	if t.Destroyed() && t.queued() > 0 { // the key may have gone with its lease
		return nil
	}
	return t.retry(ctx, t.q)
}

func (t combinedTrial) enqueueOp(op *sweep.Op) {
	op.Call = func(ctx context.Context) error { return t.request(ctx, t.q) }
	op.Repeat = t.repeat
	op.Effects = t.queued
	op.Resolves = true
}

// voidOp repeats the subject while its request is still on the way.
func (t combinedTrial) voidOp(op *sweep.Op) {
	raced := false
	op.Call = func(ctx context.Context) error { return t.retry(ctx, t.q) }
	op.Interfere = func() {
		raced = true
		require.NoError(t, ignore(t.request(t.Ctx, t.other), combined.ErrOutOfTurn))
	}
	op.Repeat = t.repeat
	op.Effects = t.queued
	op.Resolves = true
	op.Works = func(ctx context.Context) error {
		if !raced && !t.Destroyed() && t.queued() > 0 {
			assert.ErrorIs(t, t.request(ctx, t.other), combined.ErrOutOfTurn, "the request arrives at last")
		}
		return t.works(ctx)
	}
}

// settledOp makes the request while another process repeats the subject. It succeeds if either has added the subject.
func (t combinedTrial) settledOp(op *sweep.Op) {
	t.enqueueOp(op)
	op.Interfere = func() { require.NoError(t, t.retry(t.Ctx, t.other)) }
	op.Call = func(ctx context.Context) error {
		err := t.request(ctx, t.q)
		if errors.Is(err, combined.ErrOutOfTurn) {
			return t.retry(ctx, t.q)
		}
		return err
	}
}
