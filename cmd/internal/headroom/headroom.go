package daemon

import (
	"context"
	"iter"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// The headroom is how far the heap may grow between two collections. It follows what a collection costs: a fixed part,
// and the memory that must be scanned for pointers. Keys and values have none, so large ones need little headroom.
const (
	headroomBaseBytes = 64 << 20

	// The limits of the headroom, in percent of the live heap.
	gcPercentMin = 10
	gcPercentMax = 50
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
func (h heapStats) gcPercent() int {
	headroom := headroomBaseBytes + h.scannable
	percent := 100 * headroom / max(h.live, 1)
	return int(min(max(percent, gcPercentMin), gcPercentMax))
}

// adjustHeadroom keeps GOGC at its default until stop is called, unless the environment sets it.
func (a *app) adjustHeadroom() (stop func()) {
	if a.Getenv("GOGC") != "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	following.Go(func() {
		followHeap(heapReadings(ctx), func(percent int) { debug.SetGCPercent(percent) })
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
func followHeap(readings iter.Seq[heapStats], set func(percent int)) {
	last := 0
	for reading := range readings {
		percent := reading.gcPercent()
		if percent != last { // setting it stops all goroutines for a moment
			set(percent)
		}
		last = percent
	}
}
