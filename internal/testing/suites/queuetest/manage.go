package queuetest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// A caller that breaks the loop gives back what it has not ended; what it has is in the
// store.
func testJobs(t *testing.T, h *harness) {
	q := h.open(queue.WithShards(1))
	for i := range 6 {
		h.enqueue(q, fmt.Sprint(i))
	}
	n := 0
	var open *queue.Delivery[string]
	for d, err := range q.Jobs(h.Ctx, queue.WithConcurrency(2)) {
		require.NoError(t, err)
		require.NoError(t, d.Err)
		switch n++; n {
		case 1:
			require.NoError(t, d.Ack(h.Ctx))
			require.ErrorIs(t, d.Ack(h.Ctx), queue.ErrClosed)
		case 2:
			require.NoError(t, d.Finish(h.Ctx, queue.Retry(errBoom, time.Millisecond)))
		case 3:
			d.Tx().Put("done", []byte(d.Value))
			require.NoError(t, d.Ack(h.Ctx))
		case 4:
			require.NoError(t, d.Finish(h.Ctx, queue.Discard(errBoom)))
		}
		if n == 5 {
			open = d
			break
		}
	}
	require.Error(t, open.Ack(h.Ctx), "it was given back")
	_, err := h.Client.GetOne(h.Ctx, "done")
	require.NoError(t, err)
	y := newTally(3) // the failed one, the open one, and the last
	h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error {
		y.add(j.Value)
		if j.LastError == "" {
			require.Equal(t, 1, j.Attempt)
		} else {
			require.Equal(t, 2, j.Attempt)
		}
		return nil
	})
	y.wait(h)
	require.Len(t, y.seen, 3)
}

func testReceive(t *testing.T, h *harness) {
	q := h.open(queue.WithShards(1))
	for i := range 5 {
		h.enqueue(q, fmt.Sprint(i))
	}
	got, closer, err := q.Receive(h.Ctx, 3)
	require.NoError(t, err)
	require.NotEmpty(t, got)
	require.LessOrEqual(t, len(got), 3)
	var wg sync.WaitGroup
	for _, d := range got[1:] {
		wg.Add(1)
		go func() {
			defer wg.Done()
			if err := d.Ack(h.Ctx); err != nil {
				t.Error(err)
			}
		}()
	}
	wg.Wait()
	closer()
	require.Error(t, got[0].Ack(h.Ctx), "it was given back")
	y := newTally(5 - len(got) + 1)
	h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error { y.add(j.Value); return nil })
	y.wait(h)
	ctx, cancel := context.WithTimeout(h.Ctx, 50*time.Millisecond)
	defer cancel()
	h.drained(q)
	_, _, err = q.Receive(ctx, 1)
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

// Once Pause has returned nothing is claimed or started until Resume.
func testPause(t *testing.T, h *harness) {
	q := h.open()
	started := make(chan string, 20)
	h.work(q, 2, func(_ context.Context, j *queue.Job[string]) error { started <- j.Value; return nil })
	h.enqueue(q, "before")
	conformance.Receive(h.Env, started)
	h.drained(q)
	require.NoError(t, q.Pause(h.Ctx))
	res, err := h.Client.Get(h.Ctx, "q/jobs/m/pause")
	require.NoError(t, err)
	for i := range 10 {
		h.enqueue(q, fmt.Sprint(i))
	}
	st, err := q.Stats(h.Ctx)
	require.NoError(t, err)
	require.True(t, st.Paused)
	require.Equal(t, 10, st.Ready+st.Running)
	// No claim was committed after the pause.
	for _, kv := range h.journals() {
		require.LessOrEqual(t, kv.CreateRevision, res.Revision)
	}
	require.Empty(t, started)
	require.NoError(t, q.Resume(h.Ctx))
	for range 10 {
		conformance.Receive(h.Env, started)
	}
}

// journals reads the claims of all workers.
func (h *harness) journals() []client.KV {
	res, err := h.Client.Get(h.Ctx, "q/jobs/j/", client.Prefix())
	require.NoError(h.T, err)
	return res.KVs
}

// A job that is cancelled is not run, and one that runs sees its context end.
func testCancel(t *testing.T, h *harness) {
	q := h.open()
	waiting := h.enqueue(q, "waiting", queue.Delay(time.Hour), queue.Unique("k"))
	runs := h.enqueue(q, "runs")
	commits := h.enqueue(q, "commits")
	started := make(chan string, 3)
	causes := make(chan error, 3)
	goOn := make(chan struct{})
	h.work(q, 1, func(ctx context.Context, j *queue.Job[string]) error {
		started <- j.Value
		if j.Value == "commits" {
			<-goOn
			j.Tx().Put("effect", []byte("1"))
			return nil
		}
		<-ctx.Done()
		causes <- context.Cause(ctx)
		return ctx.Err()
	})
	conformance.Receive(h.Env, started)
	conformance.Receive(h.Env, started)
	require.NoError(t, q.Cancel(h.Ctx, waiting))
	require.NoError(t, q.Cancel(h.Ctx, runs))
	require.NoError(t, q.Cancel(h.Ctx, commits))
	require.ErrorIs(t, conformance.Receive(h.Env, causes), queue.ErrCancelled)
	close(goOn)
	require.ErrorIs(t, q.Cancel(h.Ctx, runs), queue.ErrNotFound)
	h.enqueue(q, "again", queue.Unique("k"), queue.Delay(time.Hour)) // its key is free
	st, err := q.Stats(h.Ctx)
	require.NoError(t, err)
	require.Equal(t, 1, st.Ready+st.Delayed+st.Running)
	_, err = h.Client.GetOne(h.Ctx, "effect")
	require.ErrorIs(t, err, client.ErrNotFound, "a cancelled job commits nothing")
}

// Jobs are listed, counted, found and purged.
func testList(t *testing.T, h *harness) {
	const ready, delayed = 300, 20
	q := h.open(queue.WithShards(2))
	for i := 0; i < ready; i += 50 {
		var items []queue.Item[string]
		for j := range 50 {
			items = append(items, queue.Item[string]{Value: fmt.Sprint(i + j), Opts: []queue.EnqueueOption{queue.Group(fmt.Sprint(j % 5))}})
		}
		_, err := q.EnqueueBatch(h.Ctx, items...)
		require.NoError(t, err)
	}
	var late queue.ID
	for range delayed {
		late = h.enqueue(q, "late", queue.Delay(time.Hour), queue.Header("h", "v"))
	}
	seen := make(map[queue.ID]bool)
	groups := make(map[string]int)
	for in, err := range q.Items(h.Ctx, queue.Filter{State: queue.Ready}) {
		require.NoError(t, err)
		seen[in.ID] = true
		groups[in.Group]++
	}
	require.Len(t, seen, ready)
	require.Equal(t, map[string]int{"0": 60, "1": 60, "2": 60, "3": 60, "4": 60}, groups)
	st, err := q.Stats(h.Ctx)
	require.NoError(t, err)
	require.Equal(t, ready, st.Ready)
	require.Equal(t, delayed, st.Delayed)
	require.False(t, st.Oldest.IsZero())
	in, err := q.Get(h.Ctx, late)
	require.NoError(t, err)
	require.Equal(t, queue.Delayed, in.State)
	require.Equal(t, "v", in.Header["h"])
	n, err := q.Purge(h.Ctx, queue.Filter{State: queue.Delayed})
	require.NoError(t, err)
	require.Equal(t, delayed, n)
	n, err = q.Purge(h.Ctx, queue.Filter{Limit: 10})
	require.NoError(t, err)
	require.Equal(t, 10, n)
	n, err = q.Purge(h.Ctx, queue.Filter{})
	require.NoError(t, err)
	require.Equal(t, ready-10, n)
	y := newTally(1)
	h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error { y.add(j.Value); return nil })
	h.enqueue(q, "last")
	require.Equal(t, []string{"last"}, y.wait(h))
}

// givenBackAfter is a little less than the time after which a worker gives back a claimed job that has not started.
const givenBackAfter = 490 * time.Millisecond

// Running jobs that are purged are cancelled, and what was packed with them is not started.
func testPurgeRunning(t *testing.T, h *harness) {
	q := h.open(queue.WithShards(1))
	p, err := q.Producer(queue.WithPack(2), queue.WithLinger(time.Minute))
	require.NoError(t, err)
	for i := range 2 {
		_, err := p.Send(h.Ctx, fmt.Sprint(i))
		require.NoError(t, err)
	}
	require.NoError(t, p.Close(h.Ctx))
	started, causes := make(chan string, 3), make(chan error, 3)
	begin := time.Now()
	h.work(q, 1, func(ctx context.Context, j *queue.Job[string]) error {
		started <- j.Value
		if j.Value != "0" {
			return nil
		}
		<-ctx.Done()
		causes <- context.Cause(ctx)
		return ctx.Err()
	}, queue.WithConcurrency(1), queue.WithDrainTimeout(0))
	require.Equal(t, "0", conformance.Receive(h.Env, started))
	_, err = q.Purge(h.Ctx, queue.Filter{State: queue.Running})
	require.NoError(t, err)
	require.ErrorIs(t, conformance.Receive(h.Env, causes), queue.ErrCancelled)
	want := []string{"last"}
	if time.Since(begin) >= givenBackAfter {
		want = append(want, "1") // it may have been ready again, and so not purged
	}
	h.enqueue(q, "last")
	require.Contains(t, want, conformance.Receive(h.Env, started))
}

// A queue that is full refuses, or lets wait.
func testLength(t *testing.T, h *harness) {
	q := h.open(queue.WithMaxLength(10))
	n := 0
	var err error
	for err == nil {
		require.LessOrEqual(t, n, 10)
		if _, err = q.Enqueue(h.Ctx, fmt.Sprint(n)); err == nil {
			n++
		}
	}
	require.ErrorIs(t, err, queue.ErrFull)
	require.Equal(t, 10, n)
	require.ErrorIs(t, h.Client.Update(h.Ctx, func(tx *client.Tx) error {
		_, err := q.EnqueueTx(tx, "x")
		return err
	}), queue.ErrFull)
	done := make(chan error, 1)
	go func() {
		_, err := q.Enqueue(h.Ctx, "waits", queue.WaitForRoom())
		done <- err
	}()
	y := newTally(11)
	h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error { y.add(j.Value); return nil })
	require.NoError(t, conformance.Receive(h.Env, done))
	y.wait(h)
}

// A queue is cut anew while it is used: nothing is lost, and groups keep their order.
func testReshard(t *testing.T, h *harness) {
	const groups, each = 4, 30
	q := h.open(queue.WithShards(2))
	other := h.openWith(h.NewClient(client.Config{}))
	y := newTally(groups * each)
	h.work(q, 2, func(_ context.Context, j *queue.Job[string]) error {
		if strings.HasSuffix(j.Value, "5") && j.Attempt == 1 {
			return errBoom
		}
		y.add(j.Value)
		return nil
	})
	for i := range each {
		switch i {
		case 10:
			require.NoError(t, q.Reshard(h.Ctx, 5))
		case 20:
			require.NoError(t, other.Reshard(h.Ctx, 3))
		}
		for g := range groups {
			h.enqueue(other, fmt.Sprintf("%d %d", g, i), queue.Group(fmt.Sprint(g)))
		}
	}
	next := make(map[int]int)
	for _, v := range y.wait(h) {
		var g, i int
		_, err := fmt.Sscan(v, &g, &i)
		require.NoError(t, err)
		require.Equal(t, next[g], i, "group %d", g)
		next[g]++
	}
	st, err := q.Stats(h.Ctx)
	require.NoError(t, err)
	require.Equal(t, 3, st.Shards)
}

// Of a shard that is forgotten nothing is left, also if its last worker has died.
func testForgotten(t *testing.T, h *harness) {
	q := h.open(queue.WithShards(2))
	require.NoError(t, q.Reshard(h.Ctx, 3))
	for key, value := range map[string]string{"m/s/lives": "", "m/o/0000": "lives", "m/o/0001": "dead", "j/0000/dead": "", "j/0001/lives": ""} {
		_, err := h.Client.Put(h.Ctx, "q/jobs/"+key, []byte(value))
		require.NoError(t, err)
	}
	require.NoError(t, q.Reshard(h.Ctx, 4)) // which forgets the first two
	require.Len(t, h.journals(), 1)
	tokens, err := h.Client.Get(h.Ctx, "q/jobs/m/o/", client.Prefix())
	require.NoError(t, err)
	require.Len(t, tokens.KVs, 1)
	require.Equal(t, "lives", string(tokens.KVs[0].Value))
}

// A store that is a Kubernetes's is refused unless allowed.
func testKubernetes(t *testing.T, h *harness) {
	s, err := h.Client.Session(h.Ctx)
	require.NoError(t, err)
	root := s.Client()
	const key = "/registry/queuetest"
	_, err = root.Put(h.Ctx, key, []byte("pod"))
	require.NoError(t, err)
	defer func() {
		_, err := root.Delete(h.Ctx, key)
		require.NoError(t, err)
	}()
	_, err = queue.Open[string](h.Ctx, h.Client, "jobs")
	require.ErrorIs(t, err, queue.ErrKubernetes)
	_, err = queue.Open[string](h.Ctx, h.Client, "jobs", queue.MustExist())
	require.ErrorIs(t, err, queue.ErrNoQueue)
	q := h.open(queue.AllowKubernetes())
	require.Equal(t, "jobs", q.Name())
	_, err = queue.Open[string](h.Ctx, h.Client, "jobs", queue.MustExist()) // as it was allowed before
	require.NoError(t, err)
	for _, name := range []string{"", "a/", "a//b", "a/x", "a/m/b", strings.Repeat("x", 300)} {
		_, err = queue.Open[string](h.Ctx, h.Client, name, queue.AllowKubernetes())
		require.ErrorIs(t, err, queue.ErrName)
	}
	_, err = queue.Open[string](h.Ctx, h.Client, "x/a", queue.AllowKubernetes())
	require.NoError(t, err)
	_, err = queue.Open[string](h.Ctx, h.Client, "jobs", queue.AllowKubernetes(), queue.WithShards(5000))
	require.ErrorIs(t, err, queue.ErrOption)
}
