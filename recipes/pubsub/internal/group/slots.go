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
	passed  atomic.Pointer[time.Time] // when a message that hangs here last waited for its partition to move

	// Owned by the member's goroutine.
	progress redelivery.Progress
	warned   bool // that the member is busy
}

// returned records a call's duration.
func (l *load) returned(took time.Duration) {
	before := time.Duration(l.slowest.Load())
	l.slowest.Store(int64(redelivery.Slowest(before, took)))
}

// pass makes the member give up its partitions for redelivery.PassTime.
func (l *load) pass() { l.passed.Store(new(time.Now())) }

func (l *load) passing() bool {
	passed := l.passed.Load()
	return passed != nil && time.Since(*passed) < redelivery.PassTime
}

// slotPool has the slots of a Run, which all its partitions share, and knows how they are used. It is safe for
// concurrent use, except that only the member's goroutine calls checkLoad.
type slotPool struct {
	pool    *attempt.Pool
	size    int
	batches bool
	timeout time.Duration // of the handler
	log     *slog.Logger

	load  load
	hangs hangs
}

// describe returns the state of the member's slots.
func (p *slotPool) describe() redelivery.Slots {
	return redelivery.Slots{
		Batches:   p.batches,
		Timeout:   p.timeout,
		Healthy:   p.pool.Abandoned() == 0,
		Exhausted: p.pool.Exhausted(),
		Free:      p.pool.Free() > 0,
		Wanted:    p.load.waiting.Load() > 0,
		Started:   p.load.started.Load(),
		Slowest:   time.Duration(p.load.slowest.Load()),
	}
}

// checkLoad updates whether the member is busy, that is, leaves its partitions to the other members because all its
// slots are stuck (rule busy-no-slot).
func (p *slotPool) checkLoad() {
	busy := p.load.progress.Update(time.Now(), p.describe())
	p.load.busy.Store(busy)
	p.logLoad(busy)
}

// logLoad warns of a busy member, and of its recovery. Slow handlers make a healthy member busy too, so the warning
// needs an abandoned call or a long stall.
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

// release frees a slot, or keeps it for the message while one of its calls hangs there.
func (p *slotPool) release(id messageID, slot *attempt.Slot) {
	if p.batches || !slot.Hung() || !p.hangs.keepSlot(id, slot) { // a loop cannot run a second call
		slot.Release()
	}
}
