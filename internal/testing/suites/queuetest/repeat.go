package queuetest

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// This file has the cases of Queue.Repeat.

// repeat completes a delivery with a copy of its job, and returns the copy's ID.
func (h *harness) repeat(q *queue.Queue[string], d *queue.Delivery[string], opts ...queue.EnqueueOption) queue.ID {
	h.T.Helper()
	id, err := q.Repeat(&d.Job, opts...)
	require.NoError(h.T, err)
	require.NoError(h.T, d.Ack(h.Ctx))
	return id
}

// testRepeat: a copy has its job's options, also after a failed attempt, and exists only if the job succeeds.
func testRepeat(t *testing.T, h *harness) {
	q := h.open(queue.WithPriorities(3))
	h.enqueue(q, "digest", queue.Unique("k"), queue.Group("g"), queue.Priority(2), queue.Header("zone", "UTC"), queue.Attempts(2),
		queue.Timeout(time.Hour), queue.KeepResult(time.Hour))
	failing := h.receive(q)
	_, err := q.Repeat(&failing.Job)
	require.NoError(t, err)
	require.NoError(t, failing.Finish(h.Ctx, queue.Retry(errors.New("failed"), 0)))
	require.Len(t, h.listed(q, queue.Filter{}), 1)

	id := h.repeat(q, h.receive(q))
	d := h.receive(q)
	require.Equal(t, []any{id, "digest", "g", 2, 1}, []any{d.ID, d.Value, d.Group, d.Priority, d.Attempt})
	require.Equal(t, map[string]string{"zone": "UTC"}, d.Header)
	deadline, _ := d.Context().Deadline()
	require.WithinDuration(t, time.Now().Add(time.Hour), deadline, 10*time.Minute)

	last := h.repeat(q, d)
	_, err = q.Wait(h.Ctx, id)
	require.NoError(t, err, "the result is kept")
	for range 2 {
		require.NoError(t, h.receive(q).Finish(h.Ctx, queue.Retry(errors.New("failed"), 0)))
	}
	require.Equal(t, []queue.ID{last}, h.listed(q, queue.Filter{State: queue.Dead}))

	h.enqueue(q, "part", queue.Header(layout.BatchJobHeader, "set/token/id"), queue.KeepResult(time.Hour))
	id = h.repeat(q, h.receive(q))
	d = h.receive(q)
	require.Empty(t, d.Header)
	require.NoError(t, d.Ack(h.Ctx))
	_, err = q.Wait(h.Ctx, id)
	require.ErrorIs(t, err, queue.ErrNotFound, "only the batch would delete that result")
}

// testRepeatKeys: a copy takes its job's unique key or the one that is named, and never loses a key in silence.
func testRepeatKeys(t *testing.T, h *harness) {
	q := h.open()
	h.enqueue(q, "job", queue.Unique("k"), queue.TTL(time.Hour))
	h.repeat(q, h.receive(q), queue.Delay(2*time.Hour))
	require.True(t, h.remove(q), "the copy has the key")

	h.enqueue(q, "job", queue.Unique("k"))
	h.repeat(q, h.receive(q), queue.Unique("other"), queue.Delay(time.Hour))
	require.False(t, h.remove(q))
	removed, err := q.CancelUnique(h.Ctx, "other")
	require.NoError(t, err)
	require.True(t, removed)

	h.enqueue(q, "job", queue.Unique("k", queue.Start()))
	d := h.receive(q)
	_, err = q.Repeat(&d.Job)
	require.ErrorIs(t, err, queue.ErrOption)
	h.repeat(q, d, queue.Unique("k"))
	h.receive(q)
	require.True(t, h.remove(q), "the copy keeps the key while it runs")
}
