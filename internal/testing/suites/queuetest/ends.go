package queuetest

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// This file checks that each way in which a job ends adds the job to the record.

// openRecorded opens the case's queue, and has it keep its finished jobs.
func (h *harness) openRecorded(opts ...queue.Option) *queue.Queue[string] {
	h.T.Helper()
	q := h.open(opts...)
	require.NoError(h.T, q.KeepFinished(h.Ctx, time.Hour, 10_000))
	return q
}

// chunk enqueues jobs in one chunk.
func (h *harness) chunk(q *queue.Queue[string], values ...string) (ids []queue.ID) {
	h.T.Helper()
	p, err := q.Producer(queue.WithLinger(time.Hour))
	require.NoError(h.T, err)
	var sent []*queue.Pending
	for _, v := range values {
		pending, err := p.Send(h.Ctx, v)
		require.NoError(h.T, err)
		sent = append(sent, pending)
	}
	require.NoError(h.T, p.Close(h.Ctx))
	for _, pending := range sent {
		id, err := pending.Wait(h.Ctx)
		require.NoError(h.T, err)
		ids = append(ids, id)
	}
	return ids
}

// finishedStates returns the states of the jobs in the record. It checks that no job is listed twice, and no page was overwritten.
func (h *harness) finishedStates(q *queue.Queue[string]) map[queue.ID]queue.State {
	h.T.Helper()
	pages, err := h.Client.Get(h.Ctx, "q/jobs/r/r/", client.Prefix(), client.KeysOnly())
	require.NoError(h.T, err)
	for _, kv := range pages.KVs {
		require.EqualValues(h.T, 1, kv.Version, kv.Key)
	}
	states := make(map[queue.ID]queue.State)
	for info, err := range q.Items(h.Ctx, queue.Filter{State: queue.Finished}) {
		require.NoError(h.T, err)
		require.NotContains(h.T, states, info.ID)
		states[info.ID] = info.State
	}
	return states
}

func inState(state queue.State, ids ...queue.ID) map[queue.ID]queue.State {
	states := make(map[queue.ID]queue.State)
	for _, id := range ids {
		states[id] = state
	}
	return states
}

// testRecordedSuccesses: a page has the job, its failed attempt and its success, however the job was stored and completed.
func testRecordedSuccesses(t *testing.T, h *harness) {
	q := h.openRecorded()
	var ids []queue.ID
	for _, how := range []string{"plain", "tx"} {
		ids = append(ids,
			h.enqueue(q, how+" fails"),
			h.enqueue(q, how+" fails", queue.Group(how)),
			h.enqueue(q, how+" fails", queue.Unique(how+" until started", queue.Start())),
			h.enqueue(q, how+" fails", queue.Unique(how+" until done"), queue.KeepResult(time.Hour)),
			h.enqueue(q, how))
		ids = append(ids, h.chunk(q, how, how+" fails", how)...)
	}
	h.work(q, 2, func(_ context.Context, j *queue.Job[string]) error {
		if strings.HasSuffix(j.Value, "fails") && j.Attempt == 1 {
			return errBoom
		}
		if strings.HasPrefix(j.Value, "tx") {
			j.Tx().Put("effects/"+string(j.ID), nil)
		}
		return j.SetResult(j.ID)
	})
	h.drained(q)

	require.Equal(t, inState(queue.Succeeded, ids...), h.finishedStates(q))
	for _, id := range ids {
		info, err := q.Get(h.Ctx, id)
		require.NoError(t, err)
		require.JSONEq(t, fmt.Sprintf("%q", id), string(info.Result))
		require.Regexp(t, fmt.Sprintf(".:%d$", os.Getpid()), info.Worker)
		require.WithinRange(t, info.Started, info.Enqueued, info.Ended)
		require.NotEmpty(t, info.Payload)
		failures := strings.Count(string(info.Payload), "fails")
		require.Equal(t, failures, info.Attempts, id)
		require.Len(t, info.History, failures, id)
		require.Equal(t, strings.Repeat(errBoom.Error(), failures), info.LastError, id)
	}
}

// testRecordedDeliveries: Ack records a job, also one that repeats itself, was redriven, or fills its transaction.
func testRecordedDeliveries(t *testing.T, h *harness) {
	q := h.openRecorded()
	first := h.enqueue(q, "series", queue.Unique("key"))
	d := h.receive(q)
	second, err := q.Repeat(&d.Job)
	require.NoError(t, err)
	require.NoError(t, d.Ack(h.Ctx))
	require.Equal(t, inState(queue.Succeeded, first), h.finishedStates(q))

	require.NoError(t, q.Bury(h.Ctx, second))
	require.NotContains(t, h.finishedStates(q), second, "a dead letter is not finished")
	_, err = q.Dead().Redrive(h.Ctx, second)
	require.NoError(t, err)
	require.NoError(t, h.receive(q).Ack(h.Ctx))
	require.Equal(t, inState(queue.Succeeded, first, second), h.finishedStates(q))

	h.enqueue(q, "leaves no operation for its page")
	d = h.receive(q)
	for i := range 125 {
		d.Tx().Put(fmt.Sprint("rows/", i), nil)
	}
	require.NoError(t, d.Ack(h.Ctx))
	h.drained(q)
}

// testRecordedRemovals: jobs that no worker holds are recorded when they are canceled or expire.
func testRecordedRemovals(t *testing.T, h *harness) {
	q := h.openRecorded()
	canceled := append(h.chunk(q, "first", "second", "last"), h.enqueue(q, "ready"), h.enqueue(q, "delayed", queue.Delay(time.Hour)))
	require.NoError(t, q.Cancel(h.Ctx, canceled[0]))
	n, err := q.CancelAll(h.Ctx, canceled...)
	require.NoError(t, err)
	require.Equal(t, len(canceled)-1, n)
	want := inState(queue.Canceled, canceled...)
	require.Equal(t, want, h.finishedStates(q))

	want[h.enqueue(q, "stale", queue.TTL(time.Millisecond))] = queue.Expired
	conformance.Receive(h.Env, time.After(5*time.Millisecond)) // only time makes a job expire
	h.work(q, 1, func(context.Context, *queue.Job[string]) error { return nil })
	h.drained(q)
	require.Equal(t, want, h.finishedStates(q))
}

// testRecordedInterruptions: a job that is canceled while a worker holds it is recorded as canceled, although its handler succeeds.
func testRecordedInterruptions(t *testing.T, h *harness) {
	q := h.openRecorded(queue.WithShards(1))
	ids := append(h.chunk(q, "plain", "tx", "spared"), h.enqueue(q, "plain"), h.enqueue(q, "tx"))
	started, release := newTally(len(ids)), make(chan struct{})
	workers := h.work(q, 1, func(ctx context.Context, j *queue.Job[string]) error {
		started.add(string(j.ID))
		select {
		case <-ctx.Done():
		case <-release:
		}
		if j.Value == "tx" {
			j.Tx().Put("effects/"+string(j.ID), nil)
		}
		return nil
	}, queue.WithConcurrency(len(ids)))
	started.wait(h)

	want := inState(queue.Canceled, ids[0], ids[1], ids[3], ids[4])
	for id := range want {
		require.NoError(t, q.Cancel(h.Ctx, id))
	}
	require.Equal(t, want, h.finishedStates(q))
	close(release)
	h.drained(q)
	workers.end()
	want[ids[2]] = queue.Succeeded
	require.Equal(t, want, h.finishedStates(q))
}

// testRecordedRaces: while requests and responses are lost, cancellations race successes. Each job is recorded once, and as
// canceled exactly if Cancel has returned nil.
func testRecordedRaces(t *testing.T, h *harness) {
	const chunks, size, singles = 3, 10, 20
	q := h.openRecorded()
	var ids []queue.ID
	for range chunks {
		ids = append(ids, h.chunk(q, make([]string, size)...)...)
	}
	for range singles {
		ids = append(ids, h.enqueue(q, ""))
	}
	place := make(map[queue.ID]int)
	for i, id := range ids {
		place[id] = i
	}
	hasTx := func(id queue.ID) bool { return place[id]%2 == 0 }
	running := make(chan queue.ID, len(ids))
	lossy := h.openWith(h.NewClient(newWire(1, 0.2).config()))
	workers := h.work(lossy, 2, func(ctx context.Context, j *queue.Job[string]) error {
		if hasTx(j.ID) {
			j.Tx().Put("effects/"+string(j.ID), nil)
		}
		if place[j.ID]%3 == 0 && ctx.Err() == nil {
			running <- j.ID
		}
		return nil
	}, queue.WithConcurrency(4))

	want := inState(queue.Succeeded, ids...)
	drained := h.Go(h.Ctx, func(context.Context) error { return h.left(0) })
	for waiting := true; waiting; {
		select {
		case id := <-running:
			if err := q.Cancel(h.Ctx, id); err == nil {
				want[id] = queue.Canceled
			} else {
				require.ErrorIs(t, err, queue.ErrNotFound)
			}
		case <-drained.Done():
			waiting = false
		}
	}
	drained.MustSucceed()
	workers.end()
	require.Equal(t, want, h.finishedStates(q))
	for _, id := range ids {
		_, err := h.Client.GetOne(h.Ctx, "effects/"+string(id))
		assert.Equal(t, hasTx(id) && want[id] == queue.Succeeded, err == nil, id)
	}
}

// testRecordedLargeJobs: many full pages at once stay within the server's limits.
func testRecordedLargeJobs(t *testing.T, h *harness) {
	const batches, size = 3, 60
	q := h.openRecorded(queue.WithShards(1))
	items := make([]queue.Item[string], size)
	var ids []queue.ID
	for b := range batches {
		for i := range items {
			items[i] = queue.Item[string]{Value: strings.Repeat("x", 7800)}
		}
		items[0].Opts = []queue.EnqueueOption{queue.Unique(fmt.Sprint(b))}
		batch, err := q.EnqueueBatch(h.Ctx, items...)
		require.NoError(t, err)
		ids = append(ids, batch...)
	}
	started := newTally(len(ids))
	h.work(q, 1, func(ctx context.Context, j *queue.Job[string]) error {
		started.add(string(j.ID))
		select {
		case <-started.full:
		case <-ctx.Done():
		}
		return nil
	}, queue.WithConcurrency(len(ids)))
	h.drained(q)
	require.Equal(t, inState(queue.Succeeded, ids...), h.finishedStates(q))
}
