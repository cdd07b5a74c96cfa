package queuetest

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// watchToEnd returns the last job that Watch yields.
func (h *harness) watchToEnd(q *queue.Queue[string], id queue.ID) (last queue.Info) {
	h.T.Helper()
	for in, err := range q.Watch(h.Ctx, id) {
		require.NoError(h.T, err)
		last = in
	}
	return last
}

// testWatch follows a packed job through its start, its progress, a retry and its end.
func testWatch(t *testing.T, h *harness) {
	q := h.open()
	require.NoError(t, q.KeepFinished(h.Ctx, time.Hour, 100))
	id := h.chunk(q, "other", "watched")[1]
	next, stop := iter.Pull2(q.Watch(h.Ctx, id))
	defer stop()
	await := func(state queue.State, attempts int, progress string) queue.Info {
		for {
			in, err, ok := next()
			require.NoError(t, err)
			require.True(t, ok, "the loop has ended before the job was %s", state)
			if in.State == state && in.Attempts == attempts && string(in.Progress) == progress {
				return in
			}
		}
	}
	await(queue.Ready, 0, "")

	steps := make(chan error)
	defer close(steps)
	h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error {
		if j.Value == "other" {
			return nil
		}
		return errors.Join(<-steps, j.SetProgress(j.Attempt), j.SetResult("result"), <-steps)
	})
	await(queue.Running, 0, "")
	steps <- nil
	await(queue.Running, 0, "1")
	steps <- errBoom
	await(queue.Running, 1, "1")
	steps <- nil
	steps <- nil
	require.JSONEq(t, `"result"`, string(await(queue.Succeeded, 1, "").Result))
	_, _, ok := next()
	require.False(t, ok)
}

// testFinished finds jobs after their ends: by ID, by unique key and with filters.
func testFinished(t *testing.T, h *harness) {
	q := h.open()
	require.NoError(t, q.KeepFinished(h.Ctx, time.Hour, 100))
	replaced := h.enqueue(q, "old", queue.Unique("key"))
	timedOut := h.enqueue(q, "a timeout", queue.Unique("key"), queue.Replace())
	refused := h.enqueue(q, "refused")
	packed := h.chunk(q, "", "", "")
	workers := h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error {
		if j.Value != "" {
			return queue.Discard(errors.New(j.Value))
		}
		return nil
	})
	for _, id := range packed {
		require.Equal(t, queue.Succeeded, h.watchToEnd(q, id).State)
	}
	require.Equal(t, queue.Dead, h.watchToEnd(q, timedOut).State)
	require.Equal(t, queue.Dead, h.watchToEnd(q, refused).State)
	workers.end()

	var paged []queue.ID
	f := queue.Filter{State: queue.Finished, Limit: 1}
	for range 5 {
		for in, err := range q.Items(h.Ctx, f) {
			require.NoError(t, err)
			paged = append(paged, in.ID)
			f.After = in.Cursor()
		}
	}
	require.ElementsMatch(t, append(packed, replaced), paged)
	require.Equal(t, replaced, paged[3])
	resolved, err := q.Resolve(h.Ctx, packed[2].Short())
	require.NoError(t, err)
	require.Equal(t, packed[2], resolved)

	letter, err := q.GetUnique(h.Ctx, "key")
	require.NoError(t, err)
	require.Equal(t, timedOut, letter.ID)
	n, err := q.Redrive(h.Ctx, queue.Filter{State: queue.Dead, Error: "timeout", Since: letter.Died})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, []queue.ID{timedOut}, h.listed(q, queue.Filter{}))
	require.Equal(t, []queue.ID{refused}, h.listed(q, queue.Filter{State: queue.Dead}))
}
