package group

import (
	"sync"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// messageID identifies a message. Offsets alone repeat in another cluster.
type messageID struct {
	topic  *store.Topic
	offset store.Offset
}

// hangs has the messages whose abandoned calls have not returned. It outlives consumers and sessions, as those calls do.
type hangs struct {
	mu    sync.Mutex // protects calls
	calls map[messageID]int
}

// add changes the count of a message's hanging calls.
func (h *hangs) add(id messageID, n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.calls == nil {
		h.calls = make(map[messageID]int)
	}
	h.calls[id] += n
	if h.calls[id] == 0 {
		delete(h.calls, id)
	}
}

func (h *hangs) has(id messageID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.calls[id] > 0
}
