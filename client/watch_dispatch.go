package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"go.etcd.io/etcd/api/v3/mvccpb"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

// allWatches is the number with which a server speaks of all watches of a stream, or of one that it could not make.
const allWatches = -1

// dispatch hands one answer of the server to the watch that it is for. An error means that the stream is of no more use.
func (h *watchHub) dispatch(resp *pb.WatchResponse) error {
	switch {
	case resp.Created:
		return h.created(resp)
	case resp.Canceled:
		return h.canceled(resp)
	case resp.WatchId == allWatches:
		h.allProgressed(revisionOf(resp.Header))
	case len(resp.Events) == 0:
		h.progressed(resp.WatchId, revisionOf(resp.Header))
	default:
		return h.received(resp)
	}
	return nil
}

// created notes that a watch is on the stream, or was refused.
func (h *watchHub) created(resp *pb.WatchResponse) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.asked) == 0 {
		return fmt.Errorf("server created watch %d, which was not requested", resp.WatchId)
	}
	// Requests are answered in order. A refusal does not name the watch: it is the oldest one.
	at := max(0, slices.Index(h.asked, resp.WatchId))
	id := h.asked[at]
	copy(h.asked[1:], h.asked[:at]) // at is 0 unless a server breaks the order
	h.asked = h.asked[1:]
	w := h.byID[id]
	if resp.Canceled {
		resp.WatchId = id
		return h.canceledLocked(w, resp)
	}
	if w == nil {
		return nil // its loop has ended meanwhile, and the request to cancel it is on its way
	}
	w.confirmed, w.renewed = true, false
	if w.next == 0 {
		// The watch may have begun somewhat earlier than at this revision, and events up to it may follow. It is this
		// one that the loop is told as the beginning, so received leaves out what is older.
		w.next = revisionOf(resp.Header) + 1
		w.start = w.next // etcd before 3.7 sees it so
	}
	if !w.reported {
		w.reported = true
		w.push(WatchBatch{Revision: w.next - 1, Created: true}, 0)
	}
	return nil
}

func (h *watchHub) canceled(resp *pb.WatchResponse) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.canceledLocked(h.byID[resp.WatchId], resp)
}

// canceledLocked ends a watch that the server has ended, or gives up the stream if the watch may fare better elsewhere.
func (h *watchHub) canceledLocked(w *watcher, resp *pb.WatchResponse) error {
	if w == nil {
		return nil // ended by its loop
	}
	if w.spare {
		h.takeOffLocked(w)
		return nil
	}
	err := canceledError(resp, w.next)
	if compacted, ok := err.(*CompactedError); ok { //nolint:errorlint // it is that very value
		// etcd counts it with those that are behind, and tells the stream of no progress until it is canceled.
		h.takeOffLocked(w)
		if w.start < w.next && compacted.Revision <= w.next {
			h.putOnLocked(w) // it began earlier than it had to, see takeOffBeyondLocked, and misses nothing
			return nil
		}
	}
	// The server has no such watch any more: there is nothing to cancel.
	delete(h.byID, w.id)
	w.id, w.confirmed = 0, false
	if reason := plainReason(resp); h.user && needsToken(reason) && (!w.renewed || w.reported && tokenCanBeReplaced(reason)) {
		w.renewed, err = true, nil // the next stream has another token
	}
	if a, _ := answered(plainReason(resp)); errors.Is(a.kind, ErrOverloaded) && !w.reported {
		// Another stream would be as full, and the established watches must not suffer for a new one.
		err = &Error{Op: methodWatch.name, Kind: ErrLimit, Message: "the member's watch limit is reached; see --max-watches-per-stream and --max-watches"}
	}
	if err == nil {
		return fmt.Errorf("server canceled watch %d: %q", resp.WatchId, resp.CancelReason)
	}
	h.failLocked(w, err)
	return nil
}

// canceledError returns why a watch ended for good; nil if it should be made anew on another stream.
func canceledError(resp *pb.WatchResponse, next Revision) error {
	compacted := &CompactedError{Wanted: next, Revision: Revision(resp.CompactRevision)}
	if resp.CompactRevision > 0 {
		return compacted
	}
	reason := plainReason(resp)
	e := &Error{Op: methodWatch.name, Code: codes.Unknown, Message: reason, Kind: ErrInvalid}
	if a, ok := answered(reason); ok {
		e.Kind = a.kind
		if a.fate != refused {
			return nil
		}
		if a.kind == ErrCompacted {
			return compacted
		}
	}
	if reason == "" {
		return nil
	}
	return e
}

// plainReason returns the server's words for why a watch was canceled. They may be the text of a gRPC status: then only
// what follows its "desc = " is the server's.
func plainReason(resp *pb.WatchResponse) string {
	if _, desc, ok := strings.Cut(resp.CancelReason, " desc = "); ok {
		return desc
	}
	return resp.CancelReason
}

// allProgressed notes that everything up to rev was sent to all watches of the stream. One that the server has not
// confirmed yet is not meant: its first events may still be held back.
func (h *watchHub) allProgressed(rev Revision) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.asking = false
	for _, w := range h.byID {
		w.progressed(rev)
	}
}

func (h *watchHub) progressed(id int64, rev Revision) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if w := h.byID[id]; w != nil {
		w.progressed(rev)
	}
}

// progressed notes that everything up to rev was sent. A member that lags may report less than was seen on another. That
// nothing has changed is told too: it is what who waits for news wants to hear.
func (w *watcher) progressed(rev Revision) {
	if !w.confirmed || rev+1 < w.next {
		return
	}
	w.next = rev + 1
	if !w.req.progress {
		return
	}
	if n := len(w.queue); n > 0 && w.queue[n-1].Progress {
		w.queue[n-1].Revision = rev
		return
	}
	w.push(WatchBatch{Revision: rev, Progress: true}, 0)
}

// arrival is the events of a response as the watches of one namespace see them. Nobody writes to it.
type arrival struct {
	ns        string
	events    []Event
	bytes     int
	successor Revision
}

// received queues the events of a response for the watches that it names: one, or all that want the same.
func (h *watchHub) received(resp *pb.WatchResponse) error {
	ids := []int64{resp.WatchId}
	unknown := resp.ProtoReflect().GetUnknown()
	if len(unknown) > 0 {
		var err error
		if ids, err = latchkeyv1.OtherWatches(ids, unknown); err != nil {
			return fmt.Errorf("decode the watch ids of a response: %w", err)
		}
	}
	arrivals := h.namespaces(ids)
	for i := range arrivals { // without the lock
		a := &arrivals[i]
		a.events, a.bytes = watchEvents(resp.Events, a.ns)
		a.successor = Revision(latchkeyv1.Successor(unknown))
	}
	// The loops are woken when the lock is free again: each begins by taking it.
	for _, w := range h.hand(ids, arrivals) {
		notify(w.wake)
	}
	return nil
}

// namespaces returns an empty arrival for each namespace that the watches are of: one, mostly.
func (h *watchHub) namespaces(ids []int64) (list []arrival) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		w := h.byID[id]
		if w != nil && !slices.ContainsFunc(list, func(a arrival) bool { return a.ns == w.ns }) {
			list = append(list, arrival{ns: w.ns})
		}
	}
	return list
}

// hand queues what has arrived, and returns whom to tell. A watch that has ended meanwhile gets nothing, unless another
// one continues it, which is of the same namespace.
func (h *watchHub) hand(ids []int64, arrivals []arrival) (told []*watcher) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		w := h.byID[id]
		if w == nil {
			continue
		}
		for _, a := range arrivals {
			if a.ns == w.ns && h.queueLocked(w, a) {
				told = append(told, w)
			}
		}
	}
	return told
}

// queueLocked queues what w has not seen, and tells whether that is anything.
func (h *watchHub) queueLocked(w *watcher, a arrival) bool {
	// A server never repeats what is before the revision that it was asked to start from, but see created.
	events := from(a.events, w.next)
	if len(events) == 0 {
		return false
	}
	if w.spare && len(w.queue) >= spareBatchesMax {
		h.takeOffLocked(w)
		return false
	}
	if len(w.queue) > 0 && w.bytes+a.bytes > watchQueueBytesMax {
		// Nothing is lost: next still is the revision of the first event left out.
		h.takeOffLocked(w)
		w.behind = true
		notify(h.wake)
		return false
	}
	w.next = events[len(events)-1].KV.ModRevision + 1
	w.queue = append(w.queue, WatchBatch{Revision: w.next - 1, Events: events, Successor: a.successor})
	w.bytes += a.bytes
	return true
}

// from returns the events from a revision on, which may be shared with others.
func from(events []Event, rev Revision) []Event {
	for len(events) > 0 && events[0].KV.ModRevision < rev {
		events = events[1:]
	}
	return events
}

// push queues a batch for the loop.
func (w *watcher) push(b WatchBatch, bytes int) {
	w.queue = append(w.queue, b)
	w.bytes += bytes
	notify(w.wake)
}

// watchEvents returns events as a client with namespace ns sees them, and what they cost in memory.
func watchEvents(evs []*mvccpb.Event, ns string) (out []Event, bytes int) {
	out = make([]Event, len(evs))
	for i, ev := range evs {
		out[i] = Event{KV: keyValue(ev.Kv, ns), Prev: keyValueOrNil(ev.PrevKv, ns)}
		if ev.Type == mvccpb.Event_DELETE {
			out[i].Type = EventDelete
		}
		bytes += eventOverheadBytes + len(ev.Kv.Key) + len(ev.Kv.Value)
		if ev.PrevKv != nil {
			bytes += eventOverheadBytes + len(ev.PrevKv.Key) + len(ev.PrevKv.Value)
		}
	}
	return out, bytes
}
