package lock

import (
	"hash/maphash"
	"sync/atomic"
)

// grantsLeast is the number of consecutive grants without contention after which a lock is expected to be free. A wrong
// guess costs a request, and a right one saves a read.
const grantsLeast = 8

// grantCounts has the consecutive grants of this process's locks. It is not in the Lock, because many programs make one
// for each acquisition. It only chooses between two correct requests, so collisions are harmless.
var (
	grantCounts [4096]atomic.Uint32
	grantSeed   = maphash.MakeSeed()
)

// consecutiveGrants is the entry of one key. Its cell holds the tag plus the count.
type consecutiveGrants struct {
	cell *atomic.Uint32
	tag  uint32
}

func grantsOf(key string) consecutiveGrants {
	hash := maphash.String(grantSeed, key)
	return consecutiveGrants{cell: &grantCounts[hash%uint64(len(grantCounts))], tag: uint32(hash >> 32)}
}

func (g consecutiveGrants) count() uint32 {
	if n := g.cell.Load() - g.tag; n <= grantsLeast {
		return n
	}
	return 0 // the cell belongs to another key
}

func (g consecutiveGrants) expectFree() bool { return g.count() == grantsLeast }

func (g consecutiveGrants) record(free bool) {
	if free {
		g.cell.Store(g.tag + min(g.count()+1, grantsLeast))
	} else {
		g.cell.Store(g.tag)
	}
}
