package group

import (
	"context"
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

// slots returns the state of the member's slots.
func (r *runner) slots() redelivery.Slots {
	return redelivery.Slots{
		Batches:   r.BatchMax > 0,
		Timeout:   r.Timeout,
		Healthy:   r.pool.Abandoned() == 0,
		Exhausted: r.pool.Exhausted(),
		Free:      r.pool.Free() > 0,
		Wanted:    r.load.waiting.Load() > 0,
		Started:   r.load.started.Load(),
		Slowest:   time.Duration(r.load.slowest.Load()),
	}
}

// checkLoad updates whether the member is busy (B1).
func (r *runner) checkLoad() {
	busy := r.load.progress.Update(time.Now(), r.slots())
	r.load.busy.Store(busy)
	r.logLoad(busy)
}

// logLoad warns of a busy member, and of its recovery. Slow handlers make a healthy member busy too, so the warning
// needs an abandoned call or a long stall.
func (r *runner) logLoad(busy bool) {
	l := &r.load
	stuck := r.pool.Abandoned() > 0 || time.Since(l.progress.Last()) >= attempt.StallAfter
	if busy && stuck && !l.warned {
		l.warned = true
		r.log.Warn("member has no free slot, and leaves its partitions to the others", "slots", r.Concurrency, "abandoned", r.pool.Abandoned())
	} else if !busy && l.warned {
		l.warned = false
		r.log.Warn("member has a free slot again")
	}
}

// acquire waits for a free slot. It returns nil if ctx ends first.
func (r *runner) acquire(ctx context.Context) *attempt.Slot {
	r.load.waiting.Add(1)
	defer r.load.waiting.Add(-1)
	return r.pool.Acquire(ctx)
}

// releaseSlot frees a slot, or keeps it for the message while one of its calls hangs there.
func (r *runner) releaseSlot(id messageID, slot *attempt.Slot) {
	if r.BatchMax > 0 || !slot.Hung() || !r.hangs.keepSlot(id, slot) { // a loop cannot run a second call
		slot.Release()
	}
}
