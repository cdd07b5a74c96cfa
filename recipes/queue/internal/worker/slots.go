package worker

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// freeSlots returns how many jobs can start.
func (w *Worker) freeSlots() int {
	for id, slot := range w.hung {
		if !slot.Hung() {
			slot.Release()
			delete(w.hung, id)
		}
	}
	if w.conf.Pull {
		return min(w.slots.Free(), int(w.wanted.Load()))
	}
	return w.slots.Free()
}

// acquireSlot returns the slot in which an earlier call of the job hangs, or else a free one, which must exist.
func (w *Worker) acquireSlot(id string) *attempt.Slot {
	if slot := w.hung[id]; slot != nil {
		delete(w.hung, id)
		return slot
	}
	return w.slots.Acquire(context.Background())
}

// releaseSlot frees the slot of a job that has ended, or keeps it for the job while a call hangs.
func (w *Worker) releaseSlot(id string, slot *attempt.Slot) {
	if slot.Hung() && w.hung[id] == nil {
		w.hung[id] = slot
	} else {
		slot.Release()
	}
}
