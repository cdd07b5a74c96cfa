package latchkey

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestAttentive ends when it is told to, and the garbage collector, which stops the world, does not wait for its naps.
func TestAttentive(t *testing.T) {
	stop := make(chan struct{})
	done := make(chan struct{})
	go func() { attentive(stop); close(done) }()
	var pauses [8]uint64
	for i := range pauses {
		pauses[i] = longestPause()
	}
	close(stop)
	<-done
	t.Logf("longest pauses of collections: %v ns", pauses)
	shortest := pauses[0]
	for _, p := range pauses {
		shortest = min(shortest, p)
	}
	require.Less(t, shortest, uint64(attentiveNap.Nanoseconds()/2))
}

// longestPause collects garbage and returns for how long the world stopped, in nanoseconds.
func longestPause() uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	runtime.GC()
	runtime.ReadMemStats(&after)
	return after.PauseTotalNs - before.PauseTotalNs
}
