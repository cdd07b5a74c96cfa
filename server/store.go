package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// store gives many readers the machine that one applier writes.
//
// A view is taken lazily, when a reader asks and something was applied since
// the last one: taking one makes later writes copy the tree nodes that they
// touch, so none is taken while nobody reads.
type store struct {
	applied atomic.Uint64 // index; stored once all who follow the machine were told of it
	view_   atomic.Pointer[state.View]
	auth    authority // set under mu

	mu      sync.Mutex // protects machine; held for one batch, one view, one slice of a sweep
	machine *state.Machine

	waitMu sync.Mutex // protects waits
	waits  []readWait

	totalsMu   sync.Mutex // protects lastTotals
	lastTotals storeTotals
}

// storeTotals are the machine's counters as of the last batch or sweep.
type storeTotals struct {
	size   state.Size
	counts state.Counts
}

// readWait is a group of reads that may be served once index is applied.
type readWait struct {
	index uint64
	reads []any // *outcome
}

func newStore(m *state.Machine) *store {
	s := &store{machine: m}
	index, _ := m.Applied()
	s.applied.Store(index)
	s.auth.set(m.Auth())
	return s
}

// view returns a view of everything applied before the call.
func (s *store) view() *state.View {
	if v := s.view_.Load(); v != nil {
		return v
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.takeView()
}

// tryView is view for a goroutine that must not wait for the applier.
func (s *store) tryView() (*state.View, bool) {
	if v := s.view_.Load(); v != nil {
		return v, true
	}
	if !s.mu.TryLock() {
		return nil, false
	}
	defer s.mu.Unlock()
	return s.takeView(), true
}

// takeView requires mu.
func (s *store) takeView() *state.View {
	v := s.machine.View()
	s.view_.Store(v)
	return v
}

// tryWith is with for a goroutine that must not wait for the applier. It reports
// whether f ran.
func (s *store) tryWith(f func(m *state.Machine)) bool {
	if !s.mu.TryLock() {
		return false
	}
	defer s.mu.Unlock()
	f(s.machine)
	return true
}

// totals returns the machine's counters without waiting for the applier.
func (s *store) totals() storeTotals {
	s.totalsMu.Lock()
	defer s.totalsMu.Unlock()
	return s.lastTotals
}

// publishTotals requires mu.
func (s *store) publishTotals() {
	s.totalsMu.Lock()
	defer s.totalsMu.Unlock()
	s.lastTotals = storeTotals{s.machine.Size(), s.machine.Counts()}
}

// with runs f on the machine, alone.
func (s *store) with(f func(m *state.Machine)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(s.machine)
}

func (s *store) firstInLine(prefix string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.FirstInLine(prefix)
}

// advanced lets readers see what the machine has applied; the caller holds mu.
// The stale view is dropped rather than kept for the next reader to replace:
// nobody may come, and it would hold on to all that was written since.
func (s *store) advanced() {
	s.view_.Store(nil)
	s.auth.set(s.machine.Auth())
	s.publishTotals()
}

// replace puts a machine restored from a received checkpoint in place.
func (s *store) replace(m *state.Machine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.machine = m
	s.advanced()
}

// wake lets reads go on: at once if index is applied, else when it is. The
// check and the registration are one step under waitMu, and release takes
// waitMu after applied has moved, so no group is left behind.
func (s *store) wake(index uint64, reads []any, later *completions) {
	s.waitMu.Lock()
	if s.applied.Load() < index {
		s.waits = append(s.waits, readWait{index, reads})
		s.waitMu.Unlock()
		return
	}
	s.waitMu.Unlock()
	finishReads(reads, later)
}

// awaitApplied reports whether index is applied within the timeout.
func (s *store) awaitApplied(ctx context.Context, index uint64, timeout time.Duration) bool {
	if s.applied.Load() >= index {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	o := newOutcome(nil)
	s.wake(index, []any{&o}, nil)
	return o.await(ctx) == nil
}

// release says that index is applied, and lets the reads go on that wait for it.
// All who follow the machine know of it by then: such a read may be the renewal of a
// lease that was just granted.
func (s *store) release(index uint64, later *completions) {
	s.applied.Store(index)
	s.waitMu.Lock()
	var ready []readWait
	rest := s.waits[:0]
	for _, w := range s.waits {
		if w.index <= index {
			ready = append(ready, w)
		} else {
			rest = append(rest, w)
		}
	}
	clear(s.waits[len(rest):])
	s.waits = rest
	s.waitMu.Unlock()
	for _, w := range ready {
		finishReads(w.reads, later)
	}
}

func finishReads(reads []any, later *completions) {
	for _, r := range reads {
		r.(*outcome).finish(nil, nil, later)
	}
}
