package queue_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// beforeRequest calls f before a wire's nth request from now, counted from 1. The counter "interrupted" shows that.
func (r *rig) beforeRequest(wire *clienttest.Wire, n int, f func()) {
	n += wire.Calls()
	wire.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
		if c.N == n {
			r.add("interrupted", 1)
			f()
		}
		return clienttest.Arrives
	})
}

// Guarantee of recipes/queue: Finished jobs.
func TestGetOfAJobThatEndsBetweenItsReads(t *testing.T) {
	for form, requests := range map[string]int{"single": 3, "packed": 7} {
		for _, kept := range []bool{false, true} {
			for n := 1; n <= requests; n++ {
				t.Run(fmt.Sprintf("%s, kept %t, request %d", form, kept, n), func(t *testing.T) {
					withRig(t, func(t *testing.T, r *rig) { getWhileEnding(t, r, form, kept, n) })
				})
			}
		}
	}
}

func getWhileEnding(t *testing.T, r *rig, form string, kept bool, request int) {
	p := r.open(queue.WithShards(1))
	if kept {
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
	}
	var id queue.ID
	if form == "packed" {
		id = p.pack("other", "old")[1]
	} else {
		id = p.enqueue("old")
	}
	release := make(chan struct{})
	p.work(r.holding(release))
	r.Elapse(time.Second)
	reader, wire := r.wired()
	r.beforeRequest(wire, request, func() {
		close(release)
		r.Elapse(time.Second)
	})
	in, err := reader.Get(t.Context(), id)
	require.Equal(t, 1, r.count("interrupted"))
	if !kept {
		require.ErrorIs(t, err, queue.ErrNotFound, "state %q", in.State)
		return
	}
	require.NoError(t, err)
	require.Equal(t, queue.Succeeded, in.State)
}

func TestGetOfAReadyJobMakesThreeRequests(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		id := r.open(queue.WithShards(1)).enqueue("x")
		q, traffic := r.metered()
		traffic.Requests.Store(0)
		require.NoError(t, errorOf(q.Get(t.Context(), id)))
		require.EqualValues(t, 3, traffic.Requests.Load(), "the item, the journals, and what is kept")
	})
}

func TestGetReadsAKeptResult(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		dead := p.enqueue("x", queue.KeepResult(time.Hour))
		p.bury()
		require.NoError(t, p.Cancel(t.Context(), dead))
		require.ErrorIs(t, errorOf(p.Get(t.Context(), dead)), queue.ErrNotFound, "a deleted letter is no finished job")

		const bare = "0000-00-0000000000000001-00000000-1"
		require.NoError(t, errorOf(p.client.Put(t.Context(), "q/q/r/"+bare, []byte(`{"value":7,"ended":"2001-01-01T00:00:00Z"}`))))
		in := p.get(bare)
		require.Equal(t, []any{queue.ID(bare), queue.Succeeded, "7"}, []any{in.ID, in.State, string(in.Result)})
		require.Equal(t, 2001, in.Ended.UTC().Year())
		require.Zero(t, in.Enqueued)

		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
		large := strings.Repeat("x", 20<<10)
		id := p.enqueue("small", queue.KeepResult(time.Hour))
		p.work(func(_ context.Context, j *queue.Job[string]) error { return j.SetResult(large) })
		r.Elapse(2 * time.Second)
		require.Equal(t, `"`+large+`"`, string(p.get(id).Result), "although the record has no room for it")
	})
}

func TestGetUniqueFindsTheHolderOrTheLastLetter(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(4))
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
		key := strings.Repeat("k", 1000)
		requireFound := func(id queue.ID, state queue.State) {
			t.Helper()
			in, err := p.GetUnique(t.Context(), key)
			require.NoError(t, err)
			require.Equal(t, []any{id, state, key}, []any{in.ID, in.State, in.Unique})
		}
		require.ErrorIs(t, errorOf(p.GetUnique(t.Context(), "")), queue.ErrOption)
		p.enqueue("x", queue.Unique(key))
		p.succeed()
		require.ErrorIs(t, errorOf(p.GetUnique(t.Context(), key)), queue.ErrNotFound, "the job has finished")

		var letters []queue.ID
		for range 3 {
			id := p.enqueue("x", queue.Unique(key))
			requireFound(id, queue.Ready)
			p.bury()
			requireFound(id, queue.Dead)
			letters = append(letters, id)
		}
		require.NoError(t, errorOf(p.client.Delete(t.Context(), "q/q/x/"+string(letters[2])))) // and not its pointer
		requireFound(letters[1], queue.Dead)
	})
}

func TestGetUniqueFindsAFinishedJobDuringItsWindow(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		id := p.enqueue("x", queue.Unique("k", queue.Window(time.Minute)), queue.KeepResult(time.Hour))
		p.succeed()
		in, err := p.GetUnique(t.Context(), "k")
		require.NoError(t, err)
		require.Equal(t, []any{id, queue.Succeeded}, []any{in.ID, in.State})
		r.Elapse(2 * time.Minute)
		require.ErrorIs(t, errorOf(p.GetUnique(t.Context(), "k")), queue.ErrNotFound)
	})
}

func TestGetUniqueOfAKeyThatChangesHandsBeforeEveryRequest(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
		reader, wire := r.wired()
		wire.Before(func(context.Context, *clienttest.Call) clienttest.Fate {
			assert.NoError(t, errorOf(p.Enqueue(t.Context(), "x", queue.Unique("k"), queue.Replace())))
			return clienttest.Arrives
		})
		in, err := reader.GetUnique(t.Context(), "k")
		wire.Before(nil)
		require.NoError(t, err)
		require.Equal(t, queue.Ready, in.State)
	})
}

func TestGetOutlastsACompactionBetweenItsReads(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.enqueue("x", queue.Unique("k"))
		compact := func() {
			res, err := p.client.Put(t.Context(), "other", nil)
			if assert.NoError(t, err) {
				assert.NoError(t, p.client.Compact(t.Context(), res.Revision))
			}
		}
		reader, wire := r.wired()
		r.beforeRequest(wire, 2, compact)
		in, err := reader.GetUnique(t.Context(), "k")
		require.NoError(t, err)
		r.beforeRequest(wire, 2, compact)
		require.Equal(t, queue.Ready, reader.get(in.ID).State)
		require.Equal(t, 2, r.count("interrupted"))
	})
}
