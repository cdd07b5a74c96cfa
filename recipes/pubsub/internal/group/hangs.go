package group

import (
	"sync"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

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
		h.calls = make(map[messageID]int)
		h.slots = make(map[messageID]*attempt.Slot)
	}
	h.calls[id] += n
	if h.calls[id] == 0 {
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
