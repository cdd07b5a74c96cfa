package watchmux

import "time"

// A consumer that waits for one key often does so again soon, as a lock's waiter does. Canceling the watch and creating
// another takes four messages, and perhaps a new stream, for one event. So a watch of one key from a given revision stays
// attached for a moment as a spare, and goes on queuing events. A new watch with the same request adopts it if it starts
// after the last revision that the old consumer took.
const (
	// SpareTime is how long a spare is kept at least, and half of how long at most.
	SpareTime = time.Second
	// SpareBatchesMax is how many batches a spare may queue: on a busy key it does not pay.
	SpareBatchesMax = 8
	sparesMax       = 64
)

// spareKey is what a watch must have in common with a spare to adopt it.
func (w *Watch[E]) spareKey() Request {
	key := w.req
	key.From = 0
	return key
}

// keepSpareLocked makes a spare of a watch whose consumer has left, and reports whether it did.
func (m *Mux[E]) keepSpareLocked(w *Watch[E]) bool {
	key := w.spareKey()
	if w.state != attached || w.req.From == 0 || w.req.Progress || w.req.End != "" ||
		len(m.spares) >= sparesMax || m.spares[key] != nil {
		return false
	}
	delete(m.all, w)
	m.spares[key] = w
	w.spare = true
	if m.sweep == nil {
		m.sweep = time.AfterFunc(SpareTime, m.sweepSpares)
	}
	return true
}

// adoptSpareLocked attaches w in the place of a spare that has all the events that w wants, and reports whether there was one.
func (m *Mux[E]) adoptSpareLocked(w *Watch[E]) bool {
	s := m.spares[w.spareKey()]
	if s == nil || w.req.From <= s.taken {
		return false
	}
	delete(m.spares, s.spareKey())
	w.state, w.id, w.start, w.established = attached, s.id, s.start, true
	w.creation = s.creation
	m.stream.byID[w.id] = w
	w.next = max(s.next, w.req.From)
	w.push(Batch[E]{Revision: w.req.From - 1, Created: true})
	for _, b := range s.queue {
		if b.Events = m.eventsFrom(b.Events, w.req.From); len(b.Events) > 0 {
			w.push(b)
		}
	}
	return true
}

// sweepSpares ends the spares that the previous sweep has seen.
func (m *Mux[E]) sweepSpares() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.spares {
		if s.stale {
			m.detachLocked(s)
		}
		s.stale = true
	}
	if len(m.spares) > 0 {
		m.sweep.Reset(SpareTime)
		return
	}
	m.sweep = nil
	m.wake.Notify()
}

// dropSparesLocked forgets all spares. They do not move to another stream.
func (m *Mux[E]) dropSparesLocked() {
	clear(m.spares)
	if m.sweep != nil {
		m.sweep.Stop()
		m.sweep = nil
	}
}
