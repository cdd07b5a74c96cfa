package queuetest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// testBury buries a job in its backoff, which holds up its group.
func testBury(t *testing.T, h *harness) {
	q := h.open(queue.WithBackoff(func(int) time.Duration { return time.Hour }))
	id := h.enqueue(q, "bad", queue.Group("g"), queue.Unique("key"), queue.KeepResult(time.Minute))
	h.enqueue(q, "next", queue.Group("g"))
	ran := newTally(2)
	h.work(q, 2, func(_ context.Context, j *queue.Job[string]) error {
		ran.add(j.Value)
		if j.Value == "bad" {
			return errBoom
		}
		return nil
	})
	h.whenever(func() bool { return h.stats(q).Delayed == 1 })

	require.NoError(t, q.Bury(h.Ctx, id))
	require.Equal(t, []string{"bad", "next"}, ran.wait(h))
	letter, err := q.Get(h.Ctx, id)
	require.NoError(t, err)
	require.Equal(t, []any{queue.Dead, 1, 1}, []any{letter.State, letter.Attempts, len(letter.History)})
	require.Equal(t, "buried by an operator; last error: "+errBoom.Error(), letter.LastError)
	h.enqueue(q, "the key is free", queue.Unique("key"), queue.Delay(time.Hour))
	require.ErrorIs(t, q.Bury(h.Ctx, "no ID"), queue.ErrNotFound)

	require.NoError(t, q.Cancel(h.Ctx, id))
	result, err := q.Wait(h.Ctx, id)
	require.ErrorIs(t, err, queue.ErrDead, "the result outlives the letter")
	require.Equal(t, letter.LastError, result.Error)
}
