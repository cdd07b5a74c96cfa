package group

import (
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errHanging is the result of an attempt for which the handler is not called.
var errHanging = fmt.Errorf("%w: %w, in an earlier attempt", store.ErrTimeout, attempt.ErrAbandoned)

// awaitHangs waits until a message's abandoned calls allow another one in this member (H1 to H7). It returns errHanging if
// the attempt fails without a call, and ErrLeft if the consumer stops, as it does to pass the message to another member.
func (c *consumer) awaitHangs(d *delivery) error {
	m := c.member
	began := time.Now()
	for c.hangsAnywhere(d) {
		switch redelivery.AfterHangs(m.peers(), m.slots(), c.describe(d), time.Since(began)) {
		case redelivery.Call:
			return nil
		case redelivery.Fail:
			return errHanging
		case redelivery.Pass:
			m.load.pass()
		case redelivery.Wait:
		}
		if !c.sleep(d, memberTick) {
			return ErrLeft
		}
	}
	return nil
}

// hangsAnywhere reports whether a call of a message hangs in any member.
func (c *consumer) hangsAnywhere(d *delivery) bool {
	return c.member.hangs.count(c.id(d)) > 0 || c.member.peers().HangingElsewhere(d.offset) > 0
}

// describe returns the state of a message. The caller holds mu, or handles the message.
func (c *consumer) describe(d *delivery) redelivery.Message {
	return redelivery.Message{
		Offset:      d.offset,
		Timeout:     d.timeout,
		Failures:    d.failures,
		Timeouts:    d.timeouts,
		HangingHere: c.member.hangs.count(c.id(d)),
		Attempted:   d.attempted,
	}
}

func (c *consumer) id(d *delivery) messageID { return messageID{c.member.topic, d.offset} }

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
