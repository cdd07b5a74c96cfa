package latchkey

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// trimInterval is the time between two looks at the heap.
	trimInterval = 500 * time.Millisecond
	// A member whose heap has taken less than trimQuietBytes between two looks, at
	// trimQuietLooks in a row, has little to do: its last checkpoint is written as well.
	// What its load has left behind is then given back, if that is at least
	// trimLeastBytes and an eighth of what lives, and if as much was allocated since the
	// last time: what collections can not free is no reason for another.
	trimQuietBytes = 256 << 10
	trimQuietLooks = 3
	trimLeastBytes = 3 << 20
	trimShare      = 8
)

const (
	// A heap in which no more than smallHeapBytes live is collected in some milliseconds,
	// and has the room that its load needs: from roomLeastBytes to gcPercentMax.
	smallHeapBytes = 48 << 20
	roomLeastBytes = 2 << 20
	gcPercentMax   = 150
	// percentStep keeps the collector's setting from changing at each look, which stops
	// the world for a moment.
	percentStep = 5
)

// heapState is what the runtime knows of the heap.
type heapState struct {
	taken uint64 // bytes that were ever allocated
	live  uint64 // that the last collection has found in use
	held  uint64 // from the kernel, in use or not
	free  uint64 // of that, whole pages that are not
}

// trimmer decides when memory is given back to the kernel. Go's runtime keeps what
// the load of a while ago has needed: it collects garbage when as much was allocated
// as lives, and returns what is free only above the goal of the last collection. A
// member that was busy and is idle holds that for minutes. A collection costs what
// lives, so there is one when a load has ended or eased, and none while it lasts.
type trimmer struct {
	last    uint64 // taken, at the last look
	trimmed uint64 // taken, when it was last due
	demand  uint64 // taken between two looks; it falls by half at most at each
	quiet   int    // looks in a row at which little had been taken
}

// due reports whether it is time, at each look.
func (t *trimmer) due(h heapState) bool {
	t.quiet++
	if h.taken-t.last >= trimQuietBytes {
		t.quiet = 0
	}
	t.demand, t.last = max(h.taken-t.last, t.demand/2), h.taken
	least := max(trimLeastBytes, h.live/trimShare)
	if t.quiet < trimQuietLooks || h.held < h.live+least || h.taken-t.trimmed < least {
		return false
	}
	t.trimmed = h.taken
	return true
}

// percent returns the collector's setting for the load that due has seen: gcPercent,
// unless a small heap would then be collected less than once a second or more than
// three times. A member is seldom idle, and under a light load the room for a heavy
// one is most of its memory. The price is half a second of frequent collections when
// a heavy one begins.
func (t *trimmer) percent(h heapState) int {
	if h.live > smallHeapBytes {
		return gcPercent
	}
	percentFor := func(room uint64) int {
		return max(1, int(100*room/(h.live+ballastBytes))/percentStep) * percentStep
	}
	return min(max(gcPercent, percentFor(t.aSecond()/3)), percentFor(t.aSecond()), gcPercentMax)
}

// aSecond returns the room for a second of the load.
func (t *trimmer) aSecond() uint64 {
	return max(t.demand*uint64(time.Second/trimInterval), roomLeastBytes)
}

// eased reports whether a small heap has more free pages than its load will need
// again. The runtime would give them back with a hundredth of a processor.
func (t *trimmer) eased(h heapState) bool {
	return h.live <= smallHeapBytes && h.free > t.aSecond()+trimLeastBytes
}

// trim returns free heap memory to the kernel when the member has little to do, until
// done is closed.
func trim(done <-chan struct{}) {
	var t trimmer
	percent := gcPercent
	ticks := time.NewTicker(trimInterval)
	defer ticks.Stop()
	for {
		select {
		case <-done:
			return
		case <-ticks.C:
		}
		h := readHeap()
		ours := ballast.Load() != nil // else GOGC is the user's
		heap := t.due(h) || ours && t.eased(h)
		if next := t.percent(h); ours && next != percent {
			percent = next
			debug.SetGCPercent(percent)
		}
		if heap {
			runtime.GC() // a sync.Pool lets go of what it holds at the second collection
			debug.FreeOSMemory()
		}
	}
}

// heapMetrics are the runtime's names for what readHeap reads.
var heapMetrics = [...]string{
	"/gc/heap/allocs:bytes",
	"/gc/heap/live:bytes",
	"/memory/classes/heap/objects:bytes",
	"/memory/classes/heap/unused:bytes",
	"/memory/classes/heap/free:bytes",
}

// readHeap reads the state of the heap. It stops nothing and costs some
// microseconds.
func readHeap() heapState {
	var samples [len(heapMetrics)]metrics.Sample
	for i, name := range heapMetrics {
		samples[i].Name = name
	}
	metrics.Read(samples[:])
	h := heapState{taken: samples[0].Value.Uint64(), live: samples[1].Value.Uint64(), free: samples[4].Value.Uint64()}
	for _, s := range samples[2:] {
		h.held += s.Value.Uint64()
	}
	if ballast.Load() != nil {
		h.live -= min(h.live, ballastBytes)
		h.held -= min(h.held, ballastBytes)
	}
	return h
}
