package admission

import (
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// sharedEvents are the encoded events that an account's unwritten messages refer to. Each is charged once, however many
// messages have it.
type sharedEvents struct {
	mu         sync.Mutex    // protects the fields below
	references map[*byte]int // by the event's first byte
	held       fairshare.Hold
}

// missing returns the size of those events that are not charged yet.
func (s *sharedEvents) missing(events [][]byte) (bytes int64) {
	if len(events) == 0 {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range events {
		if s.references[&e[0]] == 0 {
			bytes += int64(len(e))
		}
	}
	return bytes
}

// refer changes the number of references to each event, even beyond the account's limit.
func (s *sharedEvents) refer(events [][]byte, change int) {
	if len(events) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.references == nil {
		s.references = make(map[*byte]int)
	}
	bytes := s.held.Amount()
	for _, e := range events {
		before := s.references[&e[0]]
		if before == 0 {
			bytes += int64(len(e))
		}
		s.references[&e[0]] = before + change
		if before+change == 0 {
			bytes -= int64(len(e))
			delete(s.references, &e[0])
		}
	}
	s.held.Resize(bytes)
}
