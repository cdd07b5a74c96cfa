package rows

import (
	"context"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// keepRows change the limits of the record of finished jobs, and delete from it.
func keepRows() []sweep.Row {
	return []sweep.Row{
		queueRow("Queue.KeepFinished", func(t queueTrial, op *sweep.Op) {
			op.Call = func(ctx context.Context) error { return t.q.KeepFinished(ctx, time.Hour, 10) }
			op.Repeat = op.Call
			op.Effects = func() int { return sweep.Count(t.has(layout.QueueKeep)) }
		}),
		queueRow("Queue.KeepFinished/lower", func(t queueTrial, op *sweep.Op) {
			t.recordCanceled(3)
			op.Call = func(ctx context.Context) error { return t.q.KeepFinished(ctx, time.Hour, 1) }
			op.Repeat = op.Call
			op.Effects = func() int {
				stats, err := t.other.Stats(t.Ctx)
				require.NoError(t, ignore(err, queue.ErrNoQueue))
				if stats.KeepJobs != 1 {
					return 0
				}
				require.LessOrEqual(t, stats.Finished, 1)
				return 1
			}
		}),
		queueRow("Queue.KeepFinished/off", func(t queueTrial, op *sweep.Op) {
			t.recordCanceled(1)
			op.Call = func(ctx context.Context) error { return t.q.KeepFinished(ctx, 0, 0) }
			op.Repeat = op.Call
			op.Effects = t.recordGone
		}),
		queueRow("Queue.Purge/finished", func(t queueTrial, op *sweep.Op) {
			t.recordCanceled(1)
			op.Call = func(ctx context.Context) error { return counted(t.q.Purge(ctx, queue.Filter{State: queue.Finished})) }
			op.Repeat = op.Call
			op.Effects = t.recordGone
		}),
	}
}

// recordCanceled gives the queue a record with so many jobs.
func (t queueTrial) recordCanceled(jobs int) {
	require.NoError(t, t.other.KeepFinished(t.Ctx, 24*time.Hour, 10))
	for range jobs {
		require.NoError(t, t.other.Cancel(t.Ctx, t.enqueue(subjectJob)))
	}
}

// recordGone is the effect of deleting the record's pages.
func (t queueTrial) recordGone() int {
	return sweep.Count(len(t.Keys(queuePrefix+layout.QueueFinished)) == 0)
}
