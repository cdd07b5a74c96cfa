package worker

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// memoryAge is for how long after its due time an unstored retry is kept. Another worker has probably ended the job.
const memoryAge = time.Hour

// memory is the [scheduler.Memory] of all workers that a client has for a queue, such as its calls of Receive.
type memory struct {
	refusals atomic.Int64 // retries that had no room; see urgentRetries
	blocking loggedJobs   // see blockedLog

	mu      sync.Mutex // protects the fields below
	retries map[scheduler.ItemID][]scheduler.UnstoredRetry
	pruned  time.Time
	room    scheduler.Room // as last measured; it stays RoomForAll until a retry is refused
}

// holdMemory returns the memory of a queue. c has the queue's namespace.
func holdMemory(c *client.Client, queue *store.Queue) (_ *memory, release func()) {
	key := incarnation{epoch: queue.Epoch, created: queue.Created}
	return shared.NewRef(c, key, shared.Config[memory]{Idle: delayedIdle}).Hold()
}

func (m *memory) Retries(id scheduler.ItemID) []scheduler.UnstoredRetry {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.retries[id]
}

func (m *memory) SetRetries(id scheduler.ItemID, retries []scheduler.UnstoredRetry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if retries == nil {
		delete(m.retries, id)
		return
	}
	if m.retries == nil {
		m.retries = make(map[scheduler.ItemID][]scheduler.UnstoredRetry)
	}
	m.retries[id] = retries
}

// prune forgets the items whose retries are all older than memoryAge. It does that at most once in this time.
func (m *memory) prune(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if now.Sub(m.pruned) < memoryAge {
		return
	}
	m.pruned = now
	recent := func(r scheduler.UnstoredRetry) bool { return now.Sub(time.UnixMilli(r.Due)) < memoryAge }
	maps.DeleteFunc(m.retries, func(_ scheduler.ItemID, retries []scheduler.UnstoredRetry) bool {
		return !slices.ContainsFunc(retries, recent)
	})
	if len(m.retries) == 0 {
		m.retries = nil // a map does not shrink
	}
}

func (m *memory) lastRoom() scheduler.Room {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.room
}

func (m *memory) setRoom(room scheduler.Room) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.room = room
}
