package group

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// A member whose slots are all taken is stalled when none has become free for stallMin, the handler timeout, or
	// stallFactor times its slowest recent call, whichever is longest.
	stallMin    = 5 * time.Second
	stallFactor = 4
	// hangsMax is how many calls of a message may hang in a member, and in how many members.
	hangsMax = 2
	// hangMembersMax is in how many members it may hang if the further ones had no abandoned call before.
	hangMembersMax = 3
	// passTime is how long a member wants no partitions after pass, so that another one has time to claim them.
	passTime = 4 * memberTick
)

// load is what a member knows about the use of its slots.
type load struct {
	waiting atomic.Int64  // goroutines that wait for a slot
	started atomic.Uint64 // calls that have got one
	slowest atomic.Int64  // duration of the slowest recent call that has returned; zero before the first
	busy    atomic.Bool
	passed  atomic.Pointer[time.Time] // when a message that hangs here last waited for its partition to move

	// Owned by the member's goroutine: started at the last tick, and when a slot was last free or changed hands.
	sampled    uint64
	progressed time.Time
	warned     bool // that the member is busy
}

// returned records a call's duration. An outlier is forgotten after a few hundred calls.
func (l *load) returned(took time.Duration) {
	slowest := l.slowest.Load()
	l.slowest.Store(max(int64(took), slowest-slowest/64, 1))
}

// pass makes the member give up its partitions for passTime.
func (l *load) pass() { l.passed.Store(new(time.Now())) }

func (l *load) passing() bool {
	passed := l.passed.Load()
	return passed != nil && time.Since(*passed) < passTime
}

// stallTimeout returns how long a call may run before it may be hanging.
func (r *runner) stallTimeout() time.Duration {
	return max(stallMin, r.Timeout, stallFactor*time.Duration(r.load.slowest.Load()))
}

// checkLoad decides whether the member is busy: all its slots have abandoned calls, or it is stalled while messages
// wait. It stays busy after it has given those messages away, until it makes progress.
func (r *runner) checkLoad() {
	l := &r.load
	if started := l.started.Load(); started != l.sampled || r.pool.Free() > 0 {
		l.sampled, l.progressed = started, time.Now()
	}
	stalled := time.Since(l.progressed) > r.stallTimeout() && (l.busy.Load() || l.waiting.Load() > 0)
	busy := stalled || r.pool.Exhausted()
	l.busy.Store(busy)
	r.logLoad(busy)
}

// logLoad warns of a busy member, and of its recovery. Slow handlers make a healthy member busy too, so the warning
// needs an abandoned call or a long stall.
func (r *runner) logLoad(busy bool) {
	l := &r.load
	stuck := r.pool.Abandoned() > 0 || time.Since(l.progressed) >= attempt.StallAfter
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

// messageID identifies a message. Offsets alone repeat in another cluster.
type messageID struct {
	topic  *store.Topic
	offset store.Offset
}

// hangs counts the abandoned calls of each message until they return, and keeps their slot for its next attempt,
// which may be made by another consumer or in another session.
type hangs struct {
	mu    sync.Mutex // protects the maps
	calls map[messageID]int
	slots map[messageID]*attempt.Slot // only of messages in calls, and not while a call uses them
}

// add changes the count of a message.
func (h *hangs) add(id messageID, n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.calls == nil {
		h.calls, h.slots = make(map[messageID]int), make(map[messageID]*attempt.Slot)
	}
	if h.calls[id] += n; h.calls[id] == 0 {
		if slot := h.slots[id]; slot != nil {
			slot.Release()
		}
		delete(h.calls, id)
		delete(h.slots, id)
	}
}

func (h *hangs) count(id messageID) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.calls[id]
}

// list returns the counts of a topic's messages.
func (h *hangs) list(t *store.Topic) map[store.Offset]int {
	h.mu.Lock()
	defer h.mu.Unlock()
	counts := make(map[store.Offset]int)
	for id, n := range h.calls {
		if id.topic == t && n > 0 {
			counts[id.offset] = n
		}
	}
	return counts
}

// keepSlot keeps a slot for a message that has hanging calls. It returns false if there are none.
func (h *hangs) keepSlot(id messageID, slot *attempt.Slot) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.calls[id] <= 0 {
		return false
	}
	h.slots[id] = slot
	return true
}

// takeSlot returns the slot that keepSlot has kept, or nil.
func (h *hangs) takeSlot(id messageID) *attempt.Slot {
	h.mu.Lock()
	defer h.mu.Unlock()
	slot := h.slots[id]
	delete(h.slots, id)
	return slot
}
