package worker

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// slots limits how many jobs a Worker runs at once, over all its sessions. Only the current loop uses it.
//
// A handler that ignores the end of its context hangs, and occupies its slot until it returns. If the same job comes to
// this worker again, the job gets that slot again. So a job that always hangs costs one slot, not one for each attempt.
type slots struct {
	pool *attempt.Pool
	hung map[string]*attempt.Slot // by job ID: the slots of ended jobs whose handlers have not returned
}

func newSlots(conf attempt.Config) *slots {
	return &slots{pool: attempt.NewPool(conf), hung: make(map[string]*attempt.Slot)}
}

// free returns the number of free slots. It first releases the slots whose hanging handlers have returned.
func (s *slots) free() int {
	for id, slot := range s.hung {
		if !slot.Hung() {
			slot.Release()
			delete(s.hung, id)
		}
	}
	return s.pool.Free()
}

// allHang reports whether a handler hangs in every slot.
func (s *slots) allHang() bool {
	return s.pool.Exhausted()
}

// hangs reports whether a handler from an earlier run of the job still hangs.
func (s *slots) hangs(id string) bool {
	slot := s.hung[id]
	return slot != nil && slot.Hung()
}

// acquire returns the slot that was kept for the job, or else a free slot, which must exist.
func (s *slots) acquire(id string) *attempt.Slot {
	if slot := s.hung[id]; slot != nil {
		delete(s.hung, id)
		return slot
	}
	return s.pool.Acquire(context.Background())
}

// release frees the slot of a job that has ended, or keeps the slot for that job while its handler hangs.
func (s *slots) release(id string, slot *attempt.Slot) {
	if slot.Hung() && s.hung[id] == nil {
		s.hung[id] = slot
		return
	}
	slot.Release()
}
