package watchmux

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

const (
	// noWatchID is the id in a response that is for all watches, or that refuses one.
	noWatchID = -1
	// eventOverheadBytes is what an event costs in memory besides its key and value.
	eventOverheadBytes = 160
)

// dispatch hands a response to its watches. An error means that the stream must be replaced.
func (m *Mux[E]) dispatch(resp *pb.WatchResponse) error {
	if len(resp.Events) > 0 && !resp.Created && !resp.Canceled {
		return m.dispatchEvents(resp)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s, rev := &m.stream, resp.GetHeader().GetRevision()
	s.silent = 0
	w := s.byID[resp.WatchId]
	switch {
	case resp.Created:
		return m.createdLocked(resp)
	case resp.Canceled:
		return m.canceledLocked(w, resp)
	case w != nil:
		w.progressed(rev) // the server's periodic notification, which every version sends in order
	case resp.WatchId == noWatchID:
		m.progressedLocked(rev)
	}
	return nil
}

// createdLocked handles the response to a create request.
func (m *Mux[E]) createdLocked(resp *pb.WatchResponse) error {
	s := &m.stream
	c, ok := s.takeCreate(resp)
	if !ok {
		return fmt.Errorf("server created watch %d, which was not requested", resp.WatchId)
	}
	if len(m.pending) > 0 || m.ask || s.ids == idsAssigned {
		m.wake.Notify() // the send loop may have waited for this response
	}
	w := c.watch
	if w.state != creating || w.id != c.id {
		if !resp.Canceled {
			s.cancels = append(s.cancels, resp.WatchId)
			m.wake.Notify()
		}
		return nil
	}
	if resp.Canceled {
		return m.canceledLocked(w, resp)
	}
	w.state, w.id, w.canceled = attached, resp.WatchId, false
	w.creation.revision = resp.GetHeader().GetRevision()
	s.byID[w.id] = w
	if w.next == 0 {
		// The server may have started the watch earlier than this revision. The consumer is told this one, so older
		// events are dropped.
		w.next = resp.GetHeader().GetRevision() + 1
		w.start = w.next // as etcd before 3.7 counts it
	}
	if !w.established {
		w.established = true
		w.push(Batch[E]{Revision: w.next - 1, Created: true})
	}
	return nil
}

// takeCreate removes and returns the request that resp responds to.
func (s *streamState[E]) takeCreate(resp *pb.WatchResponse) (c create[E], ok bool) {
	// A refusal does not name its watch. It is the oldest: a server that echoes ids responds in order, and any other has
	// only one request.
	at := 0
	if s.ids == idsEchoed && resp.WatchId != noWatchID {
		at = slices.IndexFunc(s.creates, func(c create[E]) bool { return c.id == resp.WatchId })
	}
	if at < 0 || len(s.creates) == 0 || !resp.Canceled && s.byID[resp.WatchId] != nil {
		return c, false
	}
	c = s.creates[at]
	copy(s.creates[1:], s.creates[:at])
	s.creates[0], s.creates = create[E]{}, s.creates[1:]
	return c, true
}

// canceledLocked ends a watch that the server has refused or ended, or returns an error if it should resume on a new stream.
func (m *Mux[E]) canceledLocked(w *Watch[E], resp *pb.WatchResponse) error {
	if w == nil {
		return nil // the response to a cancel request
	}
	// A cancel request is sent even so: etcd counts a compacted watch as catching up, and reports no progress until then.
	m.detachLocked(w)
	switch {
	case w.spare:
		return nil
	case resp.CompactRevision > 0 && w.start < w.next && resp.CompactRevision <= w.next:
		m.scheduleLocked(w) // it started earlier than it had to (see rewindLocked), and has missed nothing
		return nil
	}
	err := m.cfg.Classify(Cancellation{Response: resp, Next: w.next, Established: w.established, Repeated: w.canceled})
	if err == nil {
		w.canceled = true
		return fmt.Errorf("server canceled watch %d: %q", w.id, resp.CancelReason)
	}
	m.failLocked(w, err)
	return nil
}

// arrival is the events of one response, converted for one namespace. Its watches share it.
type arrival[E any] struct {
	namespace string
	events    []E
	bytes     int
	successor int64
}

// dispatchEvents queues events for the watches that the response names. Latchkey may name several.
func (m *Mux[E]) dispatchEvents(resp *pb.WatchResponse) error {
	ids := []int64{resp.WatchId}
	unknown := resp.ProtoReflect().GetUnknown()
	if len(unknown) > 0 {
		var err error
		if ids, err = latchkeyv1.OtherWatches(ids, unknown); err != nil {
			return fmt.Errorf("decode the watch ids of a response: %w", err)
		}
	}
	arrivals := m.arrivalsFor(ids)
	for i := range arrivals { // without the mutex
		a := &arrivals[i]
		a.events, a.successor = make([]E, len(resp.Events)), latchkeyv1.Successor(unknown)
		for j, ev := range resp.Events {
			a.events[j] = m.cfg.Convert(ev, a.namespace)
			a.bytes += memory(ev.Kv) + memory(ev.PrevKv)
		}
	}
	// Consumers are woken after the mutex is released, because each begins by taking it.
	for _, w := range m.deliver(ids, arrivals) {
		w.Wake()
	}
	return nil
}

func memory(kv *mvccpb.KeyValue) int {
	if kv == nil {
		return 0
	}
	return eventOverheadBytes + len(kv.Key) + len(kv.Value)
}

// arrivalsFor returns an empty arrival for each namespace of the watches.
func (m *Mux[E]) arrivalsFor(ids []int64) (list []arrival[E]) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		w := m.stream.byID[id]
		if w != nil && !slices.ContainsFunc(list, func(a arrival[E]) bool { return a.namespace == w.req.Namespace }) {
			list = append(list, arrival[E]{namespace: w.req.Namespace})
		}
	}
	return list
}

// deliver queues the arrivals, and returns the watches to wake. A watch that has adopted a spare since arrivalsFor has
// the spare's namespace.
func (m *Mux[E]) deliver(ids []int64, arrivals []arrival[E]) (woken []*Watch[E]) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stream.silent = 0
	for _, id := range ids {
		w := m.stream.byID[id]
		if w == nil {
			continue
		}
		m.stream.progress.settleBefore(w.creation)
		for _, a := range arrivals {
			if a.namespace == w.req.Namespace && m.queueLocked(w, a) {
				woken = append(woken, w)
			}
		}
	}
	return woken
}

// queueLocked queues the events that w has not seen, and reports whether there were any.
func (m *Mux[E]) queueLocked(w *Watch[E], a arrival[E]) bool {
	events := m.eventsFrom(a.events, w.next)
	switch {
	case len(events) == 0:
		return false
	case w.spare && len(w.queue) >= SpareBatchesMax:
		m.detachLocked(w)
		return false
	case len(w.queue) > 0 && w.bytes+a.bytes > QueueBytesMax:
		m.detachLocked(w) // next is still the revision of the first event left out
		w.paused = true
		return false
	}
	w.next = m.cfg.Revision(&events[len(events)-1]) + 1
	w.queue = append(w.queue, Batch[E]{Revision: w.next - 1, Events: events, Successor: a.successor})
	w.bytes += a.bytes
	return true
}

// eventsFrom drops the events before rev.
func (m *Mux[E]) eventsFrom(events []E, rev int64) []E {
	for len(events) > 0 && m.cfg.Revision(&events[0]) < rev {
		events = events[1:]
	}
	return events
}
