package queuetest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// RunFull checks that a backlog stops short of the quota, and that a store which is full all the
// same can be cleaned up. It needs a cluster of its own with a quota of some MiB, and leaves its
// NOSPACE alarm on.
func RunFull(t *testing.T, endpoints []string) {
	h := newHarness(t, endpoints)
	q := h.open()
	dead := h.bury(q, 2)
	jobs := h.enqueueUntilRefused(q)

	alarms, err := h.c.Alarms(h.ctx)
	require.NoError(t, err)
	require.Empty(t, alarms)
	other := h.client(client.Config{})
	session, err := other.Session(h.ctx)
	require.NoError(t, err, "other applications go on")
	_, err = other.Put(h.ctx, "lock", nil, client.WithLease(session.ID()))
	require.NoError(t, err)

	for i := 0; err == nil; i++ {
		_, err = other.Put(h.ctx, fmt.Sprint("filler/", i), make([]byte, 64<<10))
	}
	require.ErrorIs(t, err, client.ErrNoSpace)
	q = h.openWith(h.client(client.Config{})) // a process without a session or a lease
	require.Equal(t, len(jobs), h.stats(q).Ready)
	require.NoError(t, q.Cancel(h.ctx, jobs[0]))
	require.NoError(t, q.Cancel(h.ctx, dead[0]))
	n, err := q.Dead().Purge(h.ctx)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	n, err = q.Purge(h.ctx, queue.Filter{})
	require.NoError(t, err)
	require.Equal(t, len(jobs)-1, n)
	require.NoError(t, queue.Delete(h.ctx, h.c, q.Name()))
}

// enqueueUntilRefused builds a backlog, and checks that every way to add to it is refused.
func (h *harness) enqueueUntilRefused(q *queue.Queue[string]) (jobs []queue.ID) {
	value := strings.Repeat("x", 30<<10)
	for {
		id, err := q.Enqueue(h.ctx, value)
		if err != nil {
			require.ErrorIs(h.t, err, client.ErrNoSpace)
			require.ErrorContains(h.t, err, "producers stop at 90 %")
			break
		}
		jobs = append(jobs, id)
	}
	value = strings.Repeat(value, 16) // etcd's size in use varies by some pages
	require.ErrorIs(h.t, h.c.Update(h.ctx, func(tx *client.Tx) error {
		_, err := q.EnqueueTx(tx, value)
		return err
	}), client.ErrNoSpace)
	ctx, cancel := context.WithTimeout(h.ctx, time.Minute)
	defer cancel()
	for _, err := range q.EnqueueSeq(ctx, func(yield func(queue.Item[string]) bool) { yield(queue.Item[string]{Value: value}) }) {
		require.ErrorIs(h.t, err, client.ErrNoSpace)
	}
	return jobs
}
