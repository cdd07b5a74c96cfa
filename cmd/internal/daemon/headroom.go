package daemon

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

// The headroom is how far the heap may grow between two collections. It follows what a collection costs: a fixed part,
// and the memory that must be scanned for pointers. Keys and values have none, so large ones need little headroom.
const (
	headroomBaseBytes = 64 << 20

	// The limits of the headroom, in percent of the live heap.
	gcPercentMin = 10
	gcPercentMax = 50
)

// heapPollInterval is how soon after a collection the headroom is adjusted.
const heapPollInterval = 250 * time.Millisecond

// heapStats are the runtime's figures that decide the headroom.
type heapStats struct {
	collections uint64
	live        uint64 // bytes, as of the last collection
	scannable   uint64 // bytes, with stacks, and with the garbage since the last collection
}

func readHeapStats() heapStats {
	samples := []metrics.Sample{
		{Name: "/gc/cycles/total:gc-cycles"},
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/total:bytes"},
	}
	metrics.Read(samples)
	return heapStats{
		collections: samples[0].Value.Uint64(),
		live:        samples[1].Value.Uint64(),
		scannable:   samples[2].Value.Uint64(),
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
		followHeap(ctx, readHeapStats, func(percent int) { debug.SetGCPercent(percent) })
	})
	return func() {
		cancel()
		following.Wait()
	}
}

// followHeap calls set with the first value of GOGC and with each change, until ctx ends. It uses only the first reading
// after a collection: in later ones, garbage would raise the headroom, and so delay its own collection.
func followHeap(ctx context.Context, read func() heapStats, set func(percent int)) {
	last := read()
	set(last.gcPercent())
	for backoff.Sleep(ctx, heapPollInterval) {
		now := read()
		if now.collections == last.collections {
			continue
		}
		if now.gcPercent() != last.gcPercent() { // setting it stops all goroutines for a moment
			set(now.gcPercent())
		}
		last = now
	}
}
