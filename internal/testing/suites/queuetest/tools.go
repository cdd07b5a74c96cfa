package queuetest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// stats returns the queue's numbers.
func (h *harness) stats(q *queue.Queue[string]) queue.Stats {
	h.T.Helper()
	st, err := q.Stats(h.Ctx)
	require.NoError(h.T, err)
	return st
}

// listed returns the IDs of the jobs that a filter chooses.
func (h *harness) listed(q *queue.Queue[string], f queue.Filter) (ids []queue.ID) {
	h.T.Helper()
	for in, err := range q.Items(h.Ctx, f) {
		require.NoError(h.T, err)
		ids = append(ids, in.ID)
	}
	return ids
}

// whenever checks a condition now and after each change of the queue's keys, until it holds.
func (h *harness) whenever(holds func() bool) {
	h.T.Helper()
	for {
		res, err := h.Client.Get(h.Ctx, "q/jobs/m/config")
		require.NoError(h.T, err)
		if holds() {
			return
		}
		for _, err := range h.Client.Watch(h.Ctx, "q/jobs/", client.Prefix(), client.FromRevision(res.Revision+1)) {
			require.NoError(h.T, err)
			break
		}
	}
}

// sendAll gives n jobs to a new producer.
func (h *harness) sendAll(q *queue.Queue[string], n int, opts ...queue.EnqueueOption) *queue.Producer[string] {
	h.T.Helper()
	p, err := q.Producer()
	require.NoError(h.T, err)
	for i := range n {
		_, err := p.Send(h.Ctx, fmt.Sprint(i), opts...)
		require.NoError(h.T, err)
	}
	return p
}

// Stats counts jobs, whatever keys they are in and whichever worker has claimed them.
func testStats(t *testing.T, h *harness) {
	const packed, slots = 6000, 4
	q := h.open(queue.WithShards(1))
	h.enqueue(q, "later", queue.Delay(time.Hour))
	require.Zero(t, h.stats(q).Oldest)
	due := h.enqueue(q, "due", queue.At(time.Now().Add(-time.Hour)))
	st := h.stats(q)
	require.Equal(t, []int{1, 1}, []int{st.Ready, st.Delayed})
	require.WithinDuration(t, time.Now(), st.Oldest, time.Minute, "it has not waited for an hour")
	require.NoError(t, q.Cancel(h.Ctx, due))

	require.NoError(t, h.sendAll(q, packed).Close(h.Ctx))
	require.Equal(t, packed, h.stats(h.open()).Ready)
	started := newTally(slots)
	crew := h.work(q, 1, func(ctx context.Context, j *queue.Job[string]) error {
		started.add(j.Value)
		<-ctx.Done()
		return ctx.Err()
	}, queue.WithConcurrency(slots), queue.WithDrainTimeout(0))
	started.wait(h)
	h.whenever(func() bool { st = h.stats(q); return st.Running == slots })
	require.Equal(t, []int{packed - slots, 1}, []int{st.Ready, st.Delayed})
	require.NotZero(t, st.Oldest)
	crew.end()
	n, err := q.Purge(h.Ctx, queue.Filter{})
	require.NoError(t, err)
	require.Equal(t, packed+1, n)
}

// A stored chunk may have no size in its key.
func testStatsOfOldChunks(t *testing.T, h *harness) {
	q := h.open()
	const record = "0000000000000001-0000cafe-000000000000"
	_, err := h.Client.Put(h.Ctx, "q/jobs/i/0000/00/"+record, []byte("\x01\x01\x2e0000-00-"+record+"\x0e\x01\x03\x0f\x06\x011\x012\x013"))
	require.NoError(t, err)
	h.enqueue(q, "single")
	require.Equal(t, 4, h.stats(q).Ready)
}

// Jobs that wait for a running job of their group are no backlog that more workers could help with.
func testOldestInGroups(t *testing.T, h *harness) {
	q := h.open()
	for i := range 5 {
		h.enqueue(q, fmt.Sprint(i), queue.Group("g"))
	}
	started := newTally(1)
	h.work(q, 1, func(ctx context.Context, j *queue.Job[string]) error {
		started.add(j.Value)
		<-ctx.Done()
		return ctx.Err()
	}, queue.WithConcurrency(1), queue.WithDrainTimeout(0))
	started.wait(h)
	st := h.stats(q)
	require.Equal(t, []int{4, 1}, []int{st.Ready, st.Running})
	require.Zero(t, st.Oldest)
	h.enqueue(q, "free")
	require.NotZero(t, h.stats(q).Oldest)
}

// The limit is one of jobs, also for a Producer, and concurrent calls fill it exactly.
func testLengthOfProducers(t *testing.T, h *harness) {
	const limit, jobs = 100, 1000
	q := h.open(queue.WithMaxLength(limit))
	errs := make(chan error, limit+20)
	for range cap(errs) {
		go func() {
			_, err := q.Enqueue(h.Ctx, "x")
			errs <- err
		}()
	}
	refused := 0
	for range cap(errs) {
		if err := conformance.Receive(h.Env, errs); err != nil {
			require.ErrorIs(t, err, queue.ErrFull)
			refused++
		}
	}
	require.Equal(t, 20, refused)
	_, err := q.Purge(h.Ctx, queue.Filter{})
	require.NoError(t, err)

	p := h.sendAll(q, jobs)
	h.whenever(func() bool { return h.stats(q).Ready > limit*3/4 })
	var payloads strings.Builder
	for in, err := range q.Items(h.Ctx, queue.Filter{}) {
		require.NoError(t, err)
		payloads.Write(in.Payload)
	}
	for i := range limit / 4 {
		require.Contains(t, payloads.String(), fmt.Sprintf(`"%d"`, i), "the first jobs get the room")
	}
	y := newTally(jobs)
	h.work(q, 1, func(ctx context.Context, j *queue.Job[string]) error {
		if y.add(j.Value); strings.HasSuffix(j.Value, "00") {
			if st, err := q.Stats(ctx); err != nil || st.Ready+st.Running > limit {
				t.Errorf("%d jobs are ready and %d running: %v", st.Ready, st.Running, err)
			}
		}
		return nil
	})
	require.NoError(t, p.Close(h.Ctx))
	y.wait(h)
}

// The jobs of a group keep the order in which a Producer got them.
func testProducerGroups(t *testing.T, h *harness) {
	const jobs = 40
	q := h.open()
	require.NoError(t, h.sendAll(q, jobs, queue.Group("g")).Close(h.Ctx))
	y := newTally(jobs)
	h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error { y.add(j.Value); return nil })
	for i, v := range y.wait(h) {
		require.Equal(t, fmt.Sprint(i), v)
	}
}

// Bad input is refused with the value and the rule, and nothing is enqueued.
func testRefusals(t *testing.T, h *harness) {
	q := h.open(queue.WithMaxLength(2))
	unique := queue.Item[string]{Opts: []queue.EnqueueOption{queue.Unique("k")}}
	_, err := q.EnqueueBatch(h.Ctx, unique, unique)
	require.ErrorIs(t, err, queue.ErrDuplicate)
	require.ErrorContains(t, err, `items 0 and 1 have the same unique key "k"`)
	require.ErrorIs(t, h.Client.Update(h.Ctx, func(tx *client.Tx) error {
		_, err := q.EnqueueTx(tx, "a", unique.Opts...)
		require.NoError(t, err)
		_, err = q.EnqueueTx(tx, "b", unique.Opts...)
		return err
	}), queue.ErrDuplicate)

	_, err = q.Enqueue(h.Ctx, strings.Repeat("x", 1<<20))
	require.ErrorIs(t, err, queue.ErrTooLarge)
	require.ErrorContains(t, err, "1048578 bytes; the limit is 1048320")
	patient := queue.Item[string]{Opts: []queue.EnqueueOption{queue.WaitForRoom()}}
	_, err = q.EnqueueBatch(h.Ctx, patient, patient, patient)
	require.ErrorIs(t, err, queue.ErrFull)
	_, err = q.Purge(h.Ctx, queue.Filter{State: "waiting"})
	require.ErrorIs(t, err, queue.ErrOption)
	_, err = queue.Open[string](h.Ctx, h.Client, "user/x")
	require.ErrorContains(t, err, `must not have the segment "x"`)
	require.Empty(t, h.listed(q, queue.Filter{}))
}

// A listing goes on from a cursor, in each state.
func testCursor(t *testing.T, h *harness) {
	q := h.open()
	want := map[queue.State][]queue.ID{}
	for i := range 20 {
		want[queue.Ready] = append(want[queue.Ready], h.enqueue(q, "now", queue.At(time.UnixMilli(int64(i%2)))))
		want[queue.Delayed] = append(want[queue.Delayed], h.enqueue(q, "later", queue.Delay(time.Hour)))
	}
	for state, ids := range want {
		var got []queue.ID
		for f, before := (queue.Filter{State: state, Limit: 7}), -1; len(got) > before; {
			before = len(got)
			for in, err := range q.Items(h.Ctx, f) {
				require.NoError(t, err)
				got, f.After = append(got, in.ID), in.Cursor()
			}
		}
		require.ElementsMatch(t, ids, got, state)
	}
}

// bury makes n dead letters, one after the other.
func (h *harness) bury(q *queue.Queue[string], n int, opts ...queue.EnqueueOption) (ids []queue.ID) {
	crew := h.work(q, 1, func(context.Context, *queue.Job[string]) error { return queue.Discard(nil) })
	defer crew.end()
	for i := range n {
		ids = append(ids, h.enqueue(q, fmt.Sprint(i), opts...))
		res, err := q.Wait(h.Ctx, ids[i])
		require.ErrorIs(h.T, err, queue.ErrDead)
		require.Equal(h.T, "discarded by the handler", res.Error)
	}
	return ids
}

func testDeadLettersAreSeen(t *testing.T, h *harness) {
	q := h.open()
	ids := h.bury(q, 3, queue.KeepResult(time.Minute))
	require.ElementsMatch(t, ids, h.listed(q, queue.Filter{State: queue.Dead}))
	require.Empty(t, h.listed(q, queue.Filter{}))
	in, err := q.Get(h.Ctx, ids[0])
	require.NoError(t, err)
	require.Equal(t, queue.Dead, in.State)
	require.WithinDuration(t, time.Now(), in.Died, time.Minute)
	require.ErrorIs(t, q.Reschedule(h.Ctx, ids[0], time.Now()), queue.ErrDead)
	require.NoError(t, q.Cancel(h.Ctx, ids[0]))
	require.Equal(t, 2, h.stats(q).Dead)

	for range 2 { // the second time retires the shards that the IDs name
		require.NoError(t, q.Reshard(h.Ctx, 2))
	}
	_, err = q.Dead().Redrive(h.Ctx, ids[1])
	require.NoError(t, err)
	short, cancel := context.WithTimeout(h.Ctx, 200*time.Millisecond)
	defer cancel()
	_, err = q.Wait(short, ids[1])
	require.ErrorIs(t, err, context.DeadlineExceeded)
	h.work(q, 1, func(context.Context, *queue.Job[string]) error { return nil })
	_, err = q.Wait(h.Ctx, ids[1])
	require.NoError(t, err)
}

func testDeadLetterLimits(t *testing.T, h *harness) {
	q := h.open()
	ids := h.bury(q, 6)
	// The fifth was written by a worker whose clock is a thousand years ahead: tag 18 is the time of death.
	key := "q/jobs/x/" + string(ids[4])
	kv, err := h.Client.GetOne(h.Ctx, key)
	require.NoError(t, err)
	_, err = h.Client.Put(h.Ctx, key, append(kv.Value, "\x12\x07\x80\x80\x80\x80\x80\x80\x08"...))
	require.NoError(t, err)
	idle := func(context.Context, *queue.Job[string]) error { return nil }
	h.work(h.open(queue.WithDeadMaxAge(time.Hour), queue.WithDeadMaxCount(5)), 1, idle)
	h.whenever(func() bool { return h.stats(q).Dead <= 5 })
	require.ElementsMatch(t, ids[1:], h.listed(q, queue.Filter{State: queue.Dead}))
	h.work(h.open(queue.WithDeadMaxCount(2)), 1, idle)
	h.whenever(func() bool { return h.stats(q).Dead <= 2 })
	require.ElementsMatch(t, ids[4:], h.listed(q, queue.Filter{State: queue.Dead}))
	h.work(h.open(queue.WithDeadMaxAge(time.Second)), 1, idle)
	h.whenever(func() bool { return h.stats(q).Dead == 0 })
}

// A worker that has read a job ahead runs it at its new time, and only then.
func testReschedule(t *testing.T, h *harness) {
	q := h.open(queue.WithShards(1), queue.WithBackoff(func(int) time.Duration { return time.Hour }))
	require.NoError(t, q.Pause(h.Ctx))
	early := h.enqueue(q, "early", queue.Delay(time.Hour), queue.Unique("k"))
	late := h.enqueue(q, "late")
	grouped := h.enqueue(q, "grouped", queue.Delay(time.Hour), queue.Group("g"))
	ran, goOn := make(chan string, 10), make(chan struct{})
	h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error {
		ran <- j.Value
		<-goOn
		if j.Attempt == 1 {
			return errBoom
		}
		return nil
	})
	h.whenever(func() bool { return len(h.stats(q).Workers) == 1 })
	at := time.Now().Add(time.Hour)
	require.NoError(t, q.Reschedule(h.Ctx, late, at))
	require.NoError(t, q.Resume(h.Ctx))
	require.ErrorIs(t, q.Reschedule(h.Ctx, grouped, time.Now()), queue.ErrOption)

	require.NoError(t, q.Reschedule(h.Ctx, early, time.Now()))
	require.Equal(t, "early", conformance.Receive(h.Env, ran))
	require.ErrorIs(t, q.Reschedule(h.Ctx, early, at), queue.ErrClaimed)
	close(goOn)
	h.whenever(func() bool { return h.stats(q).Delayed == 3 })
	require.NoError(t, q.Reschedule(h.Ctx, early, time.Now()))
	require.Equal(t, "early", conformance.Receive(h.Env, ran))
	require.NoError(t, h.left(2))
	require.ErrorIs(t, q.Reschedule(h.Ctx, early, time.Now()), queue.ErrNotFound)
	in, err := q.Get(h.Ctx, late)
	require.NoError(t, err)
	require.Equal(t, at.UnixMilli(), in.Due.UnixMilli())
	require.Empty(t, ran)
}

// A group's job in its backoff is delayed, can be run now, and frees its group when it is cancelled or purged.
func testGroupInBackoff(t *testing.T, h *harness) {
	q := h.open(queue.WithBackoff(func(int) time.Duration { return time.Hour }))
	var ids []queue.ID
	for i := range 3 {
		ids = append(ids, h.enqueue(q, fmt.Sprint(i), queue.Group("g")))
	}
	ran := make(chan string, 10)
	h.work(q, 2, func(_ context.Context, j *queue.Job[string]) error {
		ran <- fmt.Sprint(j.Value, "/", j.Attempt)
		return errBoom
	})
	failed := func(id queue.ID, run string, attempts int) {
		t.Helper()
		require.Equal(t, run, conformance.Receive(h.Env, ran))
		h.whenever(func() bool {
			in, err := q.Get(h.Ctx, id)
			require.NoError(t, err)
			return in.State == queue.Delayed && in.Attempts == attempts && in.LastError == errBoom.Error()
		})
	}
	failed(ids[0], "0/1", 1)
	require.Equal(t, ids[:1], h.listed(q, queue.Filter{State: queue.Delayed}))
	st := h.stats(q)
	require.Equal(t, []int{2, 1}, []int{st.Ready + st.Running, st.Delayed})
	require.Zero(t, st.Oldest)

	require.NoError(t, q.Reschedule(h.Ctx, ids[0], time.Now()))
	failed(ids[0], "0/2", 2)
	require.NoError(t, q.Cancel(h.Ctx, ids[0]))
	failed(ids[1], "1/1", 1)
	n, err := q.Purge(h.Ctx, queue.Filter{State: queue.Delayed})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	failed(ids[2], "2/1", 1)
}

func testListAndDelete(t *testing.T, h *harness) {
	q := h.open()
	require.NoError(t, h.sendAll(q, 300, queue.Delay(time.Hour)).Close(h.Ctx))
	all := []string{"jobs", "jobs-2", "jobs/big", "jobs/mail/eu", "x"}
	for _, name := range all {
		_, err := queue.Open[string](h.Ctx, h.Client, name, queue.WithShards(70))
		require.NoError(t, err)
	}
	_, err := h.Client.Put(h.Ctx, "q/not/a/queue", nil)
	require.NoError(t, err)
	names, err := queue.List(h.Ctx, h.Client)
	require.NoError(t, err)
	require.Equal(t, all, names)

	crew := h.work(q, 1, func(context.Context, *queue.Job[string]) error { return nil })
	h.whenever(func() bool { return len(h.stats(q).Workers) == 1 })
	require.ErrorIs(t, queue.Delete(h.Ctx, h.Client, "jobs"), queue.ErrInUse)
	crew.end()
	for _, name := range all {
		require.NoError(t, queue.Delete(h.Ctx, h.Client, name))
		require.ErrorIs(t, queue.Delete(h.Ctx, h.Client, name), queue.ErrNoQueue)
	}
	left, err := h.Client.Get(h.Ctx, "q/", client.Prefix())
	require.NoError(t, err)
	require.Len(t, left.KVs, 1)
	_, err = q.Stats(h.Ctx)
	require.ErrorIs(t, err, queue.ErrNoQueue)

	require.NoError(t, h.Client.Update(h.Ctx, func(tx *client.Tx) error {
		_, err := q.EnqueueTx(tx, "again")
		return err
	}))
	st := h.stats(q)
	require.Equal(t, []int{1, 0, 4}, []int{st.Ready, st.Delayed, st.Shards})
}
