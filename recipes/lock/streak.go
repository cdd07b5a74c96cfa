package lock

import (
	"hash/maphash"
	"sync/atomic"
)

// streakLeast is how often in a row a lock must have been free before it is expected
// to be. A wrong guess costs a request, a right one saves a part of one.
const streakLeast = 8

// streaks remembers how often in a row the locks of this process were found free.
// It is not in the Lock, as many programs make one for each acquisition. It only
// chooses between two correct requests, so it may forget and confuse.
var (
	streaks    [4096]atomic.Uint32
	streakSeed = maphash.MakeSeed()
)

// streak is the entry of one key: its tag plus the count.
type streak struct {
	cell *atomic.Uint32
	tag  uint32
}

func streakOf(key string) streak {
	hash := maphash.String(streakSeed, key)
	return streak{cell: &streaks[hash%uint64(len(streaks))], tag: uint32(hash >> 32)}
}

func (s streak) count() uint32 {
	if n := s.cell.Load() - s.tag; n <= streakLeast {
		return n
	}
	return 0 // of another key
}

func (s streak) long() bool { return s.count() == streakLeast }

func (s streak) note(free bool) {
	if free {
		s.cell.Store(s.tag + min(s.count()+1, streakLeast))
	} else {
		s.cell.Store(s.tag)
	}
}
