package watch

// ReportDelivered tells each watcher the revision up to which it has been sent all events, so that its client resumes there.
// It sends no event, and may follow a Step that the sink has failed. Watchers whose events that Step was about to send are
// told nothing: they may have got some of them. No watcher is told the revision of its last event, because etcd's client 3.5.7
// resumes at a reported revision and would get that event again.
func (s *Stream) ReportDelivered(sink Sink) error {
	dispatched := s.hub.dispatched.Load() // first, so that the queue has everything up to it
	unsent := s.firstUnsent()
	for id, w := range s.watchers {
		g := w.group
		next := dispatched + 1
		if s.live[g.rng] != g {
			next = g.cursor
		} else if rev, ok := unsent[g]; ok {
			next = min(next, rev)
		}
		delivered := max(next, w.from) - 1
		if len(g.batch) > 0 || delivered < w.floor || delivered <= w.lastEvent {
			continue
		}
		if err := sink.Progress(id, delivered); err != nil {
			return err
		}
	}
	return nil
}

// firstUnsent returns the revision of the first queued or lost event of each live group that has one.
func (s *Stream) firstUnsent() map[*group]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := make(map[*group]int64)
	for _, l := range s.lost {
		first[l.group] = l.rev
	}
	for _, d := range s.queue.deliveries() {
		if rev, ok := first[d.group]; !ok || d.rev.Main < rev {
			first[d.group] = d.rev.Main
		}
	}
	return first
}
