package agent

import (
	"context"
	"sync"

	"github.com/latchkey-go/latchkey/internal/demand"
)

// slots counts how many more deliveries or messages the caller of a stream can take. None is taken while they are closed.
// It is safe for concurrent use.
type slots struct {
	// taken counts the successes of take. The taker calls Done when it has finished with the slot's content.
	taken sync.WaitGroup
	limit int

	mu      sync.Mutex // protects what follows
	free    int
	demand  *demand.Meter   // wants one job for each slot that can be taken
	period  context.Context // nil while the slots are closed
	changed chan struct{}   // closed at the next change; nil while none waits for that
}

// newSlots returns closed slots.
func newSlots(free, limit int) *slots {
	return &slots{free: max(0, min(free, limit)), limit: limit, demand: new(demand.Meter)}
}

// newMeter returns the meter for a new loop over a queue's jobs. The last loop has ended.
func (s *slots) newMeter() *demand.Meter {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.demand = new(demand.Meter)
	if s.period != nil {
		s.demand.Add(s.free)
	}
	return s.demand
}

// jobReturned corrects the meter after a job that has found no slot.
func (s *slots) jobReturned() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.demand.Add(1)
}

// open lets slots be taken for a period. close must follow.
func (s *slots) open(period context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.period = period
	s.demand.Add(s.free)
	s.notifyLocked()
}

func (s *slots) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.period = nil
	s.demand.Add(-s.free)
}

// add frees n slots, within the limit.
func (s *slots) add(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n = max(0, min(n, s.limit-s.free))
	s.free += n
	if s.period != nil {
		s.demand.Add(n)
		s.notifyLocked()
	}
}

func (s *slots) notifyLocked() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

func (s *slots) canTakeLocked() bool { return s.free > 0 && s.period != nil && s.period.Err() == nil }

// tryTake takes a slot and returns its period, or returns nil.
func (s *slots) tryTake() context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.canTakeLocked() {
		return nil
	}
	s.free--
	s.taken.Add(1)
	return s.period
}

// take is tryTake that waits until ctx ends.
func (s *slots) take(ctx context.Context) context.Context {
	for s.await(ctx) != nil {
		if period := s.tryTake(); period != nil {
			return period
		}
	}
	return nil
}

// await returns the period once a slot can be taken. It returns nil if ctx ends first.
func (s *slots) await(ctx context.Context) context.Context {
	for ctx.Err() == nil {
		period, changed := s.look()
		if period != nil {
			return period
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil
}

// look returns the period if a slot can be taken, or else a channel that is closed when that may have changed.
func (s *slots) look() (context.Context, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.canTakeLocked() {
		return s.period, nil
	}
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return nil, s.changed
}
