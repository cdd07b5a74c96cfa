// The race detector makes sync.Pool drop items, and the budgets count on the pools.

//go:build !race

package watch

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// TestBudgets holds to what telling of one event may cost the heap: for each of many streams that want it, and where
// nobody does. The machine's own part is in both.
func TestBudgets(t *testing.T) {
	const streams = 200
	for _, b := range []struct {
		name          string
		watch         string
		allocs, bytes float64 // an event
	}{
		{"nobody", "other", 9, 768},
		{"many streams", "key", 16, 2048},
	} {
		t.Run(b.name, func(t *testing.T) {
			m := state.New(state.Config{})
			h := NewHub(Config{Scheduler: new(idleTask)}, m.History(), m.CompactRevision())
			var open []*Stream
			for i := range streams {
				s := h.NewStream()
				key := b.watch
				if key == "other" {
					key = fmt.Sprint(key, i)
				}
				_, _, err := s.Create(Request{Range: Range{Start: key}})
				require.NoError(t, err)
				open = append(open, s)
			}
			index := uint64(0)
			var sink count
			event := func() {
				index++
				m.Apply(index, 1, []state.Command{put("key", "value")})
				h.Publish(m.History(), -1)
				h.dispatchAll()
				for _, s := range open {
					select {
					case <-s.Ready():
						if _, err := s.Step(&sink); err != nil {
							t.Error(err)
						}
					default:
					}
				}
			}
			for range 64 {
				event()
			}
			const runs = 256
			before := sink.responses
			allocs, bytes := perRun(runs, event)
			t.Logf("%.1f allocations, %.0f bytes, %d responses", allocs, bytes, sink.responses-before)
			if b.watch == "key" {
				require.Equal(t, runs*streams, sink.responses-before)
			}
			require.LessOrEqual(t, allocs, b.allocs)
			require.LessOrEqual(t, bytes, b.bytes)
		})
	}
}

// An event is encoded once, whether streams send it at the same time, later beside other events, or from the history.
func TestEventIsEncodedOnceForAllStreams(t *testing.T) {
	const events, valueBytes = 6, 512 << 10
	w := newWorld(64<<20, new(defaultLimits()))
	open := func(start int64) *Stream {
		s := w.hub.NewStream()
		t.Cleanup(s.Close)
		for _, rng := range []Range{{Start: "a"}, {Start: "a"}, {Start: "a", End: "b"}} {
			_, _, err := s.Create(Request{Range: rng, Start: start})
			require.NoError(t, err)
		}
		return s
	}
	var allocated uint64
	deliver := func(streams ...*Stream) {
		var before, after runtime.MemStats
		var steps sync.WaitGroup
		runtime.ReadMemStats(&before)
		for _, s := range streams {
			steps.Go(func() {
				var sink count
				assert.NoError(t, settle(s, &sink))
				assert.Positive(t, sink.responses)
			})
		}
		steps.Wait()
		runtime.ReadMemStats(&after)
		allocated += after.TotalAlloc - before.TotalAlloc
	}
	prompt := []*Stream{open(0), open(0), open(0), open(0)}
	slow := open(0)
	for range events {
		w.apply(put("a", strings.Repeat("v", valueBytes)))
		w.hub.dispatchAll()
		deliver(prompt...)
	}
	deliver(slow, open(2), open(3))
	require.EqualValues(t, events, allocated/valueBytes, "encodings")
}

// perRun returns the allocations and bytes of a call of op.
func perRun(runs int, op func()) (allocs, bytes float64) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range runs {
		op()
	}
	runtime.ReadMemStats(&after)
	return float64(after.Mallocs-before.Mallocs) / float64(runs), float64(after.TotalAlloc-before.TotalAlloc) / float64(runs)
}
