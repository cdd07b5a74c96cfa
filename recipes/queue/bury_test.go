package queue_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestBuryWithoutAWorker(t *testing.T) {
	forEachForm(t, func(t *testing.T, r *rig, enqueue func(*process) queue.ID) {
		p := r.open()
		id := enqueue(p)
		others := p.stats().Ready - 1
		for range 2 {
			require.NoError(t, p.Bury(t.Context(), id))
		}
		letter := p.get(id)
		require.Equal(t, []any{queue.Dead, `"hangs"`, "buried by an operator"}, []any{letter.State, string(letter.Payload), letter.LastError})
		require.WithinDuration(t, time.Now(), letter.Died, time.Second)
		require.Equal(t, 1, r.count("process dead"))

		p.work(r.failsIfBad)
		r.Elapse(time.Second)
		require.Equal(t, []int{0, others}, []int{r.count("hangs"), r.count("other")})
		n, err := p.Dead().Redrive(t.Context(), id)
		require.NoError(t, err)
		r.Elapse(time.Second)
		require.Equal(t, []int{1, 1}, []int{n, r.count("hangs")})
		require.ErrorIs(t, p.Bury(t.Context(), id), queue.ErrNotFound)
	})
}

func TestBuryStopsARunningJob(t *testing.T) {
	forEachForm(t, func(t *testing.T, r *rig, enqueue func(*process) queue.ID) {
		p := r.open(queue.WithShards(1))
		id := enqueue(p)
		p.enqueue("next", queue.Group("g"))
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			if j.Value != "hangs" {
				r.add(j.Value, 1)
				r.add("overlaps", r.count("stopping"))
				return nil
			}
			j.Tx().Put("effect", nil)
			<-ctx.Done()
			assert.ErrorIs(t, context.Cause(ctx), queue.ErrCancelled)
			r.add("stopping", 1)
			bubble.Sleep(time.Second)
			r.add("stopping", -1)
			r.add("stopped", 1)
			return nil
		})
		r.Elapse(time.Second)
		require.NoError(t, p.Bury(t.Context(), id))
		r.Elapse(2 * time.Second)

		require.Equal(t, []int{1, 1, 0}, []int{r.count("stopped"), r.count("next"), r.count("overlaps")})
		require.Equal(t, queue.Dead, p.get(id).State)
		st := p.stats()
		require.Zero(t, st.Ready+st.Running+st.Delayed)
		res, err := p.client.Get(t.Context(), "effect")
		require.NoError(t, err)
		require.Empty(t, res.KVs)
	})
}

func TestBuriedRunLeavesTheKeyOfTheRedrivenJob(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		id := p.enqueue("job", queue.Unique("key"))
		p.work(func(context.Context, *queue.Job[string]) error {
			bubble.Sleep(2 * time.Second)
			return nil
		}, queue.WithConcurrency(1))
		r.Elapse(time.Second)
		require.NoError(t, p.Bury(t.Context(), id))
		require.NoError(t, errorOf(p.Dead().Redrive(t.Context(), id)))
		r.Elapse(2 * time.Second)
		require.Equal(t, queue.Running, p.get(id).State)
		require.ErrorIs(t, errorOf(p.Enqueue(t.Context(), "twin", queue.Unique("key"))), queue.ErrDuplicate)

		r.Elapse(2 * time.Second)
		p.enqueue("the key is free", queue.Unique("key"), queue.Delay(time.Hour))
	})
}

func TestBuryLosesNoOtherJobOfARunningChunk(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		ids := p.pack("buried", "slow", "slow")
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			assert.Equal(t, 1, j.Attempt)
			j.Tx().Put("effect/"+string(j.ID), nil)
			bubble.Sleep(5 * time.Second)
			return ctx.Err()
		}, queue.WithConcurrency(8))
		r.Elapse(time.Second)
		require.NoError(t, p.Bury(t.Context(), ids[0]))
		r.Elapse(15 * time.Second)

		st := p.stats()
		require.Equal(t, []int{0, 1}, []int{st.Ready + st.Running + st.Delayed, st.Dead})
		for i, id := range ids {
			res, err := p.client.Get(t.Context(), "effect/"+string(id))
			require.NoError(t, err)
			require.Len(t, res.KVs, min(i, 1))
		}
	})
}

func TestBuryAPrefetchedJob(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.work(func(_ context.Context, j *queue.Job[string]) error {
			r.add(j.Value, 1)
			bubble.Sleep(time.Millisecond)
			if j.Value == "slow" {
				bubble.Sleep(300 * time.Millisecond)
			}
			return nil
		}, queue.WithConcurrency(1), queue.WithPrefetch(4))
		for range 20 { // short jobs make the worker prefetch
			p.enqueue("short")
		}
		r.Elapse(50 * time.Millisecond)
		group := []queue.EnqueueOption{queue.Group("g")}
		ids, err := p.EnqueueBatch(t.Context(),
			queue.Item[string]{Value: "slow", Opts: group}, queue.Item[string]{Value: "buried", Opts: group}, queue.Item[string]{Value: "next", Opts: group})
		require.NoError(t, err)
		r.Elapse(100 * time.Millisecond)
		require.Equal(t, queue.Running, p.get(ids[1]).State)
		require.NoError(t, p.Bury(t.Context(), ids[1]))
		r.Elapse(time.Second)
		require.Equal(t, []int{0, 1}, []int{r.count("buried"), r.count("next")})
	})
}
