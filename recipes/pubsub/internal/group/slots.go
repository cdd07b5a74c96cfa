package group

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// load is what a member knows about the use of its slots.
type load struct {
	waiting atomic.Int64  // goroutines that wait for a slot
	started atomic.Uint64 // calls that have got one
	slowest atomic.Int64  // duration of the slowest recent call that has returned; zero before the first
	busy    atomic.Bool

	// Owned by the member's goroutine.
	progress redelivery.Progress
	warned   bool // that the member has no free slot
	resting  bool
}

// returned records a call's duration.
func (l *load) returned(took time.Duration) {
	before := time.Duration(l.slowest.Load())
	l.slowest.Store(int64(redelivery.Slowest(before, took)))
}

// slotPool has the slots of a Run, which all its partitions share, and knows how they are used. It is safe for
// concurrent use, except that only the member's goroutine calls checkLoad.
type slotPool struct {
	pool    *attempt.Pool
	size    int
	batches bool
	timeout time.Duration // of the handler
	log     *slog.Logger

	load   load
	hangs  hangs
	health health
}

// describe returns the state of the member's slots.
func (p *slotPool) describe() redelivery.Slots {
	free := p.pool.Free()
	hanging := p.pool.Abandoned() // each has a slot of its own
	return redelivery.Slots{
		Batches:   p.batches,
		Timeout:   p.timeout,
		Busy:      p.load.busy.Load(),
		InDoubt:   p.health.inDoubt(),
		Running:   free+hanging < p.size,
		Hanging:   hanging > 0,
		Exhausted: p.pool.Exhausted(),
		Free:      free > 0,
		Wanted:    p.load.waiting.Load() > 0,
		Started:   p.load.started.Load(),
		Slowest:   time.Duration(p.load.slowest.Load()),
	}
}

// checkLoad updates whether the member is busy, that is, leaves its partitions to the other members. It is busy while all
// its slots are stuck (rule member-no-slot), and while it rests (rule member-rest).
func (p *slotPool) checkLoad() {
	slots := p.describe()
	noSlot := p.load.progress.Update(time.Now(), slots)
	resting := p.health.update(slots)
	p.load.busy.Store(noSlot || resting)
	p.logLoad(noSlot)
	p.logRest(resting)
}

// logRest warns when a rest begins or ends.
func (p *slotPool) logRest(resting bool) {
	if resting && !p.load.resting {
		p.log.Warn("member rests because its handlers time out or hang, and offers its partitions to other members", "abandoned", p.pool.Abandoned())
	} else if !resting && p.load.resting {
		p.log.Warn("member has ended its rest")
	}
	p.load.resting = resting
}

// logLoad warns of a member without a slot, and of its recovery. Slow handlers take all slots of a healthy member too,
// so the warning needs an abandoned call or a long stall.
func (p *slotPool) logLoad(busy bool) {
	l := &p.load
	stuck := p.pool.Abandoned() > 0 || time.Since(l.progress.Last()) >= attempt.StallAfter
	if busy && stuck && !l.warned {
		l.warned = true
		p.log.Warn("member has no free slot, and leaves its partitions to the others", "slots", p.size, "abandoned", p.pool.Abandoned())
	} else if !busy && l.warned {
		l.warned = false
		p.log.Warn("member has a free slot again")
	}
}

// acquire waits for a free slot. It returns nil if ctx ends first.
func (p *slotPool) acquire(ctx context.Context) *attempt.Slot {
	p.load.waiting.Add(1)
	defer p.load.waiting.Add(-1)
	return p.pool.Acquire(ctx)
}
