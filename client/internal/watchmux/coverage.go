package watchmux

// A response to a progress request covers the watches that the server had when it made the response. It names neither
// them nor its request. etcd queues it with the events, and confirmations separately, so it can arrive after the
// confirmation of a watch that it does not cover (v3rpc/watch.go, sendLoop).
//
// So a response advances a watch only if all requests from before the watch's creation are settled: their responses have
// arrived, or never will. Servers handle requests in order, and drop or merge some without notice. Three things settle them:
//
//   - Each response settles at least one more request.
//   - An event of a watch settles those from before its creation, whose responses were ahead of it in the queue.
//   - So does a response with a revision above that of the watch's confirmation, because it was made later.

// creation says when a watch was created on the current stream.
type creation struct {
	requestsBefore int64 // progress requests that were sent before its create request
	revision       int64 // the server's, in the confirmation
}

// settleBefore records that no response from before c is still to come.
func (p *progressState) settleBefore(c creation) { p.settled = max(p.settled, c.requestsBefore) }

// progressedLocked handles a response to a progress request.
func (m *Mux[E]) progressedLocked(rev int64) {
	p := &m.stream.progress
	p.overdue = false
	if p.reliable {
		m.advanceCoveredLocked(rev)
	}
	p.settled = min(p.settled+1, p.requests)
}

// advanceCoveredLocked advances the watches that a response is known to cover, and requests progress again for the others.
func (m *Mux[E]) advanceCoveredLocked(rev int64) {
	p := &m.stream.progress
	for _, w := range m.stream.byID {
		if rev > w.creation.revision {
			p.settleBefore(w.creation)
		}
	}
	for _, w := range m.stream.byID {
		covered := p.settled >= w.creation.requestsBefore
		switch {
		case covered, rev < w.next: // in the second case the watch has all events up to rev already
			w.progressed(rev)
		case !w.spare:
			m.ask = true
			m.wake.Notify()
		}
	}
}
