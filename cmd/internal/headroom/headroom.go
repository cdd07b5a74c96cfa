// Package headroom sets how far a long-running command's heap may grow between two garbage collections.
package headroom

import (
	"context"
	"iter"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// The headroom follows what a collection costs: a fixed part, and the memory that must be scanned for pointers. Keys and
// values have none, so large ones need little headroom.
const (
	baseBytes = 64 << 20
	// leastBytes keeps a small heap from being collected hundreds of times a second.
	leastBytes = 16 << 20
	// leastHeapBytes is the heap that the runtime allows at least, at a GOGC of 100.
	leastHeapBytes = 4 << 20
)

// Limits are those of the headroom, in percent of the live heap. A small heap gets more.
type Limits struct{ Min, Max int }

var (
	// Member holds the store, so it spends CPU time to save memory.
	Member = Limits{Min: 10, Max: 50}
	// Agent keeps Go's default.
	Agent = Limits{Min: 100, Max: 100}
)

// heapStats are the runtime's figures that decide the headroom.
type heapStats struct {
	live      uint64 // bytes, as of the last collection
	scannable uint64 // bytes, with stacks, and with the garbage since the last collection
}

func readHeapStats() heapStats {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/total:bytes"},
	}
	metrics.Read(samples)
	return heapStats{
		live:      samples[0].Value.Uint64(),
		scannable: samples[1].Value.Uint64(),
	}
}

// gcPercent returns the headroom as a value of GOGC.
func (l Limits) gcPercent(h heapStats) int {
	live := max(h.live, leastHeapBytes)
	byCost := int(100 * (baseBytes + h.scannable) / live)
	least := int(100 * leastBytes / live)
	return max(min(byCost, l.Max), l.Min, least)
}

// Adjust sets GOGC after each collection until stop is called, unless the environment sets it.
func (l Limits) Adjust(getenv func(string) string) (stop func()) {
	if getenv("GOGC") != "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	following.Go(func() {
		l.followHeap(heapReadings(ctx), func(percent int) { debug.SetGCPercent(percent) })
	})
	return func() {
		cancel()
		following.Wait()
	}
}

// heapReadings yields a reading at once, and one soon after each collection, until ctx ends. Later readings would be wrong:
// garbage would raise the headroom, and so delay its own collection. A collection that is under way at a reading has none.
func heapReadings(ctx context.Context) iter.Seq[heapStats] {
	return func(yield func(heapStats) bool) {
		for {
			collected := nextCollection()
			if !yield(readHeapStats()) {
				return
			}
			select {
			case <-collected:
			case <-ctx.Done():
				return
			}
		}
	}
}

// nextCollection returns a channel that is closed after the next collection that begins.
func nextCollection() <-chan struct{} {
	collected := make(chan struct{})
	garbage := new(*byte) // the runtime packs small objects without pointers, and may never clean up one of those
	runtime.AddCleanup(garbage, func(c chan struct{}) { close(c) }, collected)
	return collected
}

// followHeap calls set with the first value of GOGC and with each change.
func (l Limits) followHeap(readings iter.Seq[heapStats], set func(percent int)) {
	last := 0
	for reading := range readings {
		percent := l.gcPercent(reading)
		if percent != last { // setting it stops all goroutines for a moment
			set(percent)
		}
		last = percent
	}
}
