package queue_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The other jobs' keys begin with the wanted one, or show the same text.
func TestFilterFindsAUniqueKeyInEveryState(t *testing.T) {
	long := strings.Repeat("k", 300)
	for name, c := range map[string]struct {
		key   string
		until queue.Until
	}{
		"done":        {"k", queue.Done()},
		"start":       {"k", queue.Start()},
		"window":      {"k", queue.Window(time.Hour)},
		"long done":   {long, queue.Done()},
		"long start":  {long, queue.Start()},
		"long window": {long, queue.Window(time.Hour)},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1), queue.WithMaxAttempts(2), every(time.Minute))
				require.NoError(t, p.KeepFinished(t.Context(), 48*time.Hour, 10))
				id := p.enqueue("wanted", queue.Unique(c.key, c.until))
				p.enqueue("other", queue.Unique(c.key+"2", c.until))
				p.enqueue("without a key")
				in := func(state queue.State) queue.Filter { return queue.Filter{State: state, Unique: c.key} }
				requireFound := func(state queue.State) {
					t.Helper()
					require.Equal(t, []queue.ID{id}, p.listIDs(in(state)), state)
				}
				requireFound("")
				stop := p.work(func(context.Context, *queue.Job[string]) error { return errors.New("no") })
				r.Elapse(5 * time.Second)
				requireFound(queue.Delayed)
				r.Elapse(2 * time.Minute)
				stop()
				requireFound(queue.Dead)

				redriven, err := p.Redrive(t.Context(), in(queue.Dead))
				require.NoError(t, err)
				require.Equal(t, 1, redriven)
				requireFound(queue.Ready)
				require.NoError(t, errorOf(p.Redrive(t.Context(), queue.Filter{State: queue.Dead})))
				p.succeed()
				requireFound(queue.Succeeded)

				purged, err := p.Purge(t.Context(), in(queue.Finished))
				require.NoError(t, err)
				require.Equal(t, 1, purged)
				require.Empty(t, p.list(in(queue.Finished)))
				require.Len(t, p.list(queue.Filter{State: queue.Finished}), 2)
			})
		})
	}
}

func TestFilterSelectsEveryJobThatHadAUniqueKey(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 10))
		other := p.enqueue("other", queue.Unique("K"))
		dead := p.deadWithKey(queue.Start())
		replaced := p.enqueue("first", queue.Unique("k"))
		canceled := p.enqueue("second", queue.Unique("k"), queue.Replace())
		require.NoError(t, p.Cancel(t.Context(), canceled))
		p.enqueue("third", queue.Unique("k"))
		require.Equal(t, []queue.ID{canceled, replaced}, p.listIDs(queue.Filter{State: queue.Finished, Unique: "k"}))
		require.Equal(t, []queue.ID{dead}, p.listIDs(queue.Filter{State: queue.Dead, Unique: "k"}))

		for _, state := range []queue.State{"", queue.Dead} {
			purged, err := p.Purge(t.Context(), queue.Filter{State: state, Unique: "k"})
			require.NoError(t, err)
			require.Equal(t, 1, purged)
		}
		require.Equal(t, []queue.ID{other}, p.listIDs(queue.Filter{}))
	})
}
