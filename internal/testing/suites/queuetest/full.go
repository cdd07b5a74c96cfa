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
	h := suite.NewHarness(t, endpoints)
	q := h.open()
	dead := h.bury(q, 2)
	h.buryKeyed(q, "k", 1)
	h.enqueue(q, "keyed", queue.Unique("k"))
	h.buryKeyed(q, "only a letter", 1)
	jobs := h.enqueueUntilRefused(q)

	alarms, err := h.Client.Alarms(h.Ctx)
	require.NoError(t, err)
	require.Empty(t, alarms)
	other := h.NewClient(client.Config{})
	session, err := other.Session(h.Ctx)
	require.NoError(t, err, "other applications go on")
	_, err = other.Put(h.Ctx, "lock", nil, client.WithLease(session.ID()))
	require.NoError(t, err)

	small, err := queue.Open[string](h.Ctx, h.Client, q.Name()+"-small", queue.WithShards(1))
	require.NoError(t, err)
	_, err = small.Enqueue(h.Ctx, strings.Repeat("x", 1<<10))
	require.NoError(t, err, "so does a queue that holds little")

	for i := 0; err == nil; i++ {
		_, err = other.Put(h.Ctx, fmt.Sprint("filler/", i), make([]byte, 64<<10))
	}
	require.ErrorIs(t, err, client.ErrNoSpace)
	q = h.openWith(h.NewClient(client.Config{})) // a process without a session or a lease
	_, err = q.Enqueue(h.Ctx, "", queue.Unique("k"), queue.Replace())
	require.ErrorIs(t, err, client.ErrNoSpace)
	require.True(t, h.remove(q), "the old job has stayed")
	require.False(t, h.remove(q))
	removed, err := q.CancelUnique(h.Ctx, "only a letter")
	require.NoError(t, err)
	require.True(t, removed)
	require.Equal(t, len(dead), h.stats(q).Dead)
	require.Equal(t, len(jobs), h.stats(q).Ready)
	h.buryOnFullStore(q, jobs[0])
	require.NoError(t, q.Cancel(h.Ctx, jobs[0]))
	require.NoError(t, q.Cancel(h.Ctx, dead[0]))
	n, err := q.Purge(h.Ctx, queue.Filter{State: queue.Dead})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	n, err = q.Purge(h.Ctx, queue.Filter{})
	require.NoError(t, err)
	require.Equal(t, len(jobs)-1, n)
	require.NoError(t, queue.Delete(h.Ctx, h.Client, q.Name()))
}

// buryOnFullStore checks that a job is buried, or else stays if the store has no reserve.
func (h *harness) buryOnFullStore(q *queue.Queue[string], id queue.ID) {
	want := queue.Dead
	if err := q.Bury(h.Ctx, id); err != nil {
		require.ErrorIs(h.T, err, client.ErrNoSpace)
		require.ErrorContains(h.T, err, "cancel the job")
		want = queue.Ready
	}
	job, err := q.Get(h.Ctx, id)
	require.NoError(h.T, err)
	require.Equal(h.T, want, job.State)
}

// enqueueUntilRefused builds a backlog, and checks that every way to add to it is refused.
func (h *harness) enqueueUntilRefused(q *queue.Queue[string]) (jobs []queue.ID) {
	value := strings.Repeat("x", 30<<10)
	for {
		id, err := q.Enqueue(h.Ctx, value)
		if err != nil {
			require.ErrorIs(h.T, err, client.ErrNoSpace)
			require.ErrorContains(h.T, err, "producers stop at 90 %")
			break
		}
		jobs = append(jobs, id)
	}
	value = strings.Repeat(value, 16) // etcd's size in use varies by some pages
	require.ErrorIs(h.T, h.Client.Update(h.Ctx, func(tx *client.Tx) error {
		_, err := q.EnqueueTx(tx, value)
		return err
	}), client.ErrNoSpace)
	ctx, cancel := context.WithTimeout(h.Ctx, time.Minute)
	defer cancel()
	p, err := q.Producer()
	require.NoError(h.T, err)
	_, err = p.Send(ctx, value)
	require.NoError(h.T, err)
	require.ErrorIs(h.T, p.Close(ctx), client.ErrNoSpace)
	return jobs
}
