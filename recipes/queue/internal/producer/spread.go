package producer

import (
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const (
	// itemsPerShard is how many items of a transaction share a shard. A worker claims and acknowledges those together, and
	// a burst still reaches many workers.
	itemsPerShard = 8
	// spreadPeriod is for how long all producers choose the same shard, see spreadAt.
	spreadPeriod = 4 * time.Millisecond
)

// spreader chooses the shards for the items of one transaction. The zero value is for single jobs.
type spreader struct {
	isApart    bool // the first items need not share a shard with those of other transactions
	isOneShard bool

	items  int
	spread int
}

// next returns the number from which the next item's shard is derived, unless the item has a home.
func (s *spreader) next() int {
	switch {
	case s.items == 0 && !s.isApart:
		s.spread = spreadAt(time.Now())
	case s.items == 0, s.items%itemsPerShard == 0 && !s.isOneShard:
		s.spread = rand.IntN(store.ShardsMax)
	}
	s.items++
	return s.spread
}

// spreadAt chooses the shard of jobs that are enqueued one by one. It looks random, but is the same for all producers
// during a period, so that a worker claims and acknowledges their jobs together.
func spreadAt(t time.Time) int {
	return int(rand.NewPCG(0, uint64(t.UnixNano()/int64(spreadPeriod))).Uint64() % store.ShardsMax)
}
