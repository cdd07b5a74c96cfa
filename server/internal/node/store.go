package node

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Store gives many readers the machine that one applier writes.
//
// A view is taken lazily, when a reader asks and something was applied since
// the last one: taking one makes later writes copy the tree nodes that they
// touch, so none is taken while there are no reads.
type Store struct {
	applied atomic.Uint64 // index; stored once all who follow the machine were told of it
	current atomic.Pointer[state.View]
	auth    authState // set under mu

	// As of the last batch, for readers that must not wait for mu.
	revision, compacted     atomic.Int64
	liveBytes, historyBytes atomic.Int64
	leaseCounts             atomic.Pointer[state.LeaseCounts]

	mu      sync.Mutex // protects machine; held for one batch, one view, one slice of a sweep
	machine *state.Machine

	waitMu sync.Mutex // protects waits
	waits  []readWait

	totalsMu   sync.Mutex // protects lastQuotas and lastTotals
	lastQuotas []state.Quota
	lastTotals Totals
}

// Totals are the machine's counters as of the last batch or sweep.
type Totals struct {
	Size   state.Size
	Counts state.Counts
}

// readWait is a group of reads that may be served once index is applied.
type readWait struct {
	index uint64
	reads []any // *outcome
}

// NewStore returns a Store that holds m.
func NewStore(m *state.Machine) *Store {
	s := &Store{machine: m}
	s.leaseCounts.Store(m.LeaseCounts())
	index, _ := m.Applied()
	s.applied.Store(index)
	s.auth.set(m)
	return s
}

// View returns a view of everything applied before the call.
func (s *Store) View() *state.View {
	if v := s.current.Load(); v != nil {
		return v
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.takeView()
}

// TryView is View for a goroutine that must not wait for the applier.
func (s *Store) TryView() (*state.View, bool) {
	if v := s.current.Load(); v != nil {
		return v, true
	}
	if !s.mu.TryLock() {
		return nil, false
	}
	defer s.mu.Unlock()
	return s.takeView(), true
}

// takeView requires mu.
func (s *Store) takeView() *state.View {
	v := s.machine.View()
	s.current.Store(v)
	return v
}

// Totals returns the machine's counters without waiting for the applier.
func (s *Store) Totals() Totals {
	s.totalsMu.Lock()
	defer s.totalsMu.Unlock()
	return s.lastTotals
}

// Quotas returns the quotas of prefixes. Like Totals, it does not wait for the applier.
func (s *Store) Quotas() []state.Quota {
	s.totalsMu.Lock()
	defer s.totalsMu.Unlock()
	return slices.Clone(s.lastQuotas)
}

// publishTotals requires mu.
func (s *Store) publishTotals() {
	s.totalsMu.Lock()
	defer s.totalsMu.Unlock()
	s.lastTotals = Totals{s.machine.Size(), s.machine.Counts()}
	s.lastQuotas = append(s.lastQuotas[:0], s.machine.Quotas()...)
}

// With runs f on the machine, alone.
func (s *Store) With(f func(m *state.Machine)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(s.machine)
}

// FirstInLine is state.Machine.FirstInLine.
func (s *Store) FirstInLine(prefix string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.FirstInLine(prefix)
}

// advanced lets readers see what the machine has applied; the caller holds mu.
// The stale view is dropped rather than kept for the next reader to replace:
// there may be none, and it would hold on to all that was written since.
func (s *Store) advanced() {
	s.current.Store(nil)
	s.auth.set(s.machine)
	s.publishTotals()
}

// replace puts a machine restored from a received checkpoint in place.
func (s *Store) replace(m *state.Machine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.machine = m
	s.advanced()
}

// wake lets reads go on: at once if index is applied, else when it is. The
// check and the registration are one step under waitMu, and release takes
// waitMu after applied has moved, so no group is left behind.
func (s *Store) wake(index uint64, reads []any, later *completions) {
	s.waitMu.Lock()
	if s.applied.Load() < index {
		s.waits = append(s.waits, readWait{index, reads})
		s.waitMu.Unlock()
		return
	}
	s.waitMu.Unlock()
	finishReads(reads, later)
}

// release says that index is applied, and lets the reads go on that wait for it.
// All who follow the machine know of it by then: such a read may be the renewal of a
// lease that was just granted.
func (s *Store) release(index uint64, later *completions) {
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

func (s *Store) publish(b Batch) {
	s.revision.Store(b.Revision)
	s.compacted.Store(b.Compact)
	s.liveBytes.Store(b.Live)
	s.historyBytes.Store(b.History)
	s.leaseCounts.Store(b.LeaseCounts)
	s.auth.tell() // before any event that follows the change
}

// RefreshSize updates LiveBytes and HistoryBytes with what was swept since the last batch.
func (s *Store) RefreshSize() {
	s.mu.Lock()
	defer s.mu.Unlock()
	size := s.machine.Size()
	s.liveBytes.Store(size.Live)
	s.historyBytes.Store(size.History)
}

// Members returns the members, as applied here.
func (s *Store) Members() []state.Member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.Members()
}

// Applied returns the index of the last applied entry.
func (s *Store) Applied() uint64 { return s.applied.Load() }

// Revision returns the current revision.
func (s *Store) Revision() int64 { return s.revision.Load() }

// CompactRevision returns the revision up to which history is compacted.
func (s *Store) CompactRevision() int64 { return s.compacted.Load() }

// LiveBytes returns the size of the current keys and values.
func (s *Store) LiveBytes() int64 { return s.liveBytes.Load() }

// HistoryBytes returns the size of the versions that are not current.
func (s *Store) HistoryBytes() int64 { return s.historyBytes.Load() }

// LeaseCounts returns the numbers of leases.
func (s *Store) LeaseCounts() *state.LeaseCounts { return s.leaseCounts.Load() }

// Auth returns the users and roles.
func (s *Store) Auth() *state.Auth { return s.auth.current.Load() }

// LeasedKeys returns the leases' keys without waiting for the applier. They are current only while users are enabled.
func (s *Store) LeasedKeys() *state.LeasedKeys { return s.auth.leased.Load() }

// AuthChanged returns a channel that is closed at their next change.
func (s *Store) AuthChanged() <-chan struct{} { return s.auth.watch() }
