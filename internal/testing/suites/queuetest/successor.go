package queuetest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// This file has the cases in which a job's commit replaces it by other jobs.

// receive takes one job for the rest of the case.
func (h *harness) receive(q *queue.Queue[string]) *queue.Delivery[string] {
	h.T.Helper()
	got, release, err := q.Receive(h.Ctx, 1)
	require.NoError(h.T, err)
	h.T.Cleanup(release)
	return got[0]
}

// stage stages a job in the transaction of a delivery.
func stage(q *queue.Queue[string], d *queue.Delivery[string], opts ...queue.EnqueueOption) error {
	_, err := q.EnqueueTx(d.Tx(), "staged", opts...)
	return err
}

// testChain: jobs that stage their next step under their own unique key finish in a queue that is over its limit.
func testChain(t *testing.T, h *harness) {
	q, limited := h.open(queue.WithMaxAttempts(1)), h.openWith(h.Client.Namespace(""), queue.WithMaxLength(1))
	h.enqueue(q, "a", queue.Unique("a"))
	h.enqueue(q, "b", queue.Unique("b", queue.Start()))
	h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error {
		if len(j.Value) == 3 {
			j.Tx().Put("finished/"+j.Value, nil)
			return nil
		}
		j.Tx().BeforeCommit(func() error { // the last moment at which a job can be staged
			_, err := limited.EnqueueTx(j.Tx(), j.Value+"+", queue.Unique(j.Value[:1]))
			return err
		})
		return nil
	})
	h.drained(q)
	finished, err := h.Client.Get(h.Ctx, "finished/", client.Prefix())
	require.NoError(t, err)
	require.Len(t, finished.KVs, 2)
	h.enqueue(q, "a++", queue.Unique("a")) // the last step has freed the key
}

// testNetLength: the job that leaves makes room for one job, in its own queue.
func testNetLength(t *testing.T, h *harness) {
	q, other := h.open(queue.WithMaxLength(2)), h.openWith(h.Client.Namespace("other/"), queue.WithMaxLength(1))
	h.enqueue(q, "leaves")
	h.enqueue(other, "stays")
	d := h.receive(q)
	require.ErrorIs(t, stage(other, d), queue.ErrFull)
	require.NoError(t, stage(q, d))
	require.NoError(t, stage(h.open(queue.WithMaxLength(2)), d))
	require.ErrorIs(t, stage(q, d), queue.ErrFull)
	h.enqueue(h.open(), "a changed length is no conflict")
	require.NoError(t, d.Ack(h.Ctx))
	stats, err := q.Stats(h.Ctx)
	require.NoError(t, err)
	require.Equal(t, 3, stats.Ready+stats.Running)
}

// testOwnKey: a unique key passes from a job to one successor, also if the commit has to be built again.
func testOwnKey(t *testing.T, h *harness) {
	q, key := h.open(), queue.Unique("k")
	h.enqueue(q, "leaves", key)
	d := h.receive(q)
	successor, err := q.EnqueueTx(d.Tx(), "arrives", key)
	require.NoError(t, err)
	require.ErrorIs(t, stage(q, d, key), queue.ErrDuplicate)
	require.NoError(t, q.Reshard(h.Ctx, 8)) // which changes the configuration
	require.NoError(t, d.Ack(h.Ctx))
	_, err = q.Enqueue(h.Ctx, "refused", key)
	var duplicate *queue.DuplicateError
	require.ErrorAs(t, err, &duplicate)
	require.Equal(t, []queue.ID{successor}, duplicate.Jobs)
}

// testOwnWindow: a window outlives its job, and so refuses a successor.
func testOwnWindow(t *testing.T, h *harness) {
	q, key := h.open(), queue.Unique("k", queue.Window(time.Hour))
	h.enqueue(q, "leaves", key)
	d := h.receive(q)
	require.ErrorIs(t, stage(q, d, key), queue.ErrDuplicate)
	require.NoError(t, d.Ack(h.Ctx))
	h.drained(q)
}

// testRefusedAfterNext: a job that a middleware refuses after next is not staged, and takes neither room nor a key.
func testRefusedAfterNext(t *testing.T, h *harness) {
	errAudit := errors.New("audit failed")
	q, key := h.open(queue.WithMaxLength(1)), queue.Unique("k")
	audited := h.open(queue.WithEnqueueMiddleware(func(next queue.EnqueueFunc) queue.EnqueueFunc {
		return func(ctx context.Context, jobs []*queue.Outgoing) error { return errors.Join(next(ctx, jobs), errAudit) }
	}))
	h.enqueue(q, "leaves", key)
	d := h.receive(q)
	require.ErrorIs(t, stage(audited, d, key), errAudit)
	require.Zero(t, d.Tx().Len())
	require.NoError(t, stage(q, d))
	require.NoError(t, d.Ack(h.Ctx))
	h.enqueue(h.open(), "the key is free", key)
}

// testTooManyOps: the error of a commit that is too long has the limit and the way out.
func testTooManyOps(t *testing.T, h *harness) {
	q := h.open()
	h.enqueue(q, "job")
	d := h.receive(q)
	for i := range 200 {
		d.Tx().Put(fmt.Sprint("rows/", i), nil)
	}
	err := d.Ack(h.Ctx)
	require.ErrorIs(t, err, client.ErrTooManyOps)
	require.Regexp(t, `203 operations.*--max-txn-ops.*128.*split`, err.Error())
}
