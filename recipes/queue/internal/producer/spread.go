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
	// stagedShards is how many shards the staged jobs of a transaction have at most.
	stagedShards = 8
)

// dealer chooses the shards for the staged jobs of one transaction, whose number is not known in advance. They go to a few
// shards in turn. So many jobs share claims and acknowledgements, and a few slow ones start at once on as many workers.
type dealer struct {
	first int
	jobs  int
}

// next is like [spreader.next].
func (d *dealer) next() int {
	if d.jobs == 0 {
		d.first = rand.IntN(store.ShardsMax)
	}
	spread := d.first + d.jobs%stagedShards
	d.jobs++
	return spread
}

// spreader chooses the shards for the items of a writer's transaction. The zero value is for single jobs.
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
