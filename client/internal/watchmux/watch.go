package watchmux

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/wakeup"
)

// state is where a watch stands with the current stream.
type state uint8

const (
	detached state = iota
	creating       // the server has not responded to its create request
	attached       // it is in Mux.byID
)

// Watch is a range, the revision to resume from, and the batches that its consumer has not taken yet.
type Watch[E any] struct {
	req     Request       // immutable
	outages bool          // immutable: see Mux.WakeForOutage
	wake    wakeup.Signal // the queue or err has changed

	// Protected by Mux.mu.
	state       state
	id          int64 // as requested while creating, as confirmed while attached
	start       int64 // the first revision on this stream, at most next; 0 while unknown
	next        int64 // the first revision that was not queued; 0 until a watch from now is confirmed
	taken       int64 // the last revision that the consumer has taken, or did not ask for
	creation    creation
	queue       []Batch[E]
	bytes       int   // of the queue
	err         error // why it ended
	established bool  // the Created batch was queued
	canceled    bool  // the server has canceled it, and not confirmed it since
	paused      bool  // detached because the queue is full
	spare       bool  // its consumer has left; see spare.go
	stale       bool  // a spare that the last sweep has seen
}

// Wait blocks until [Mux.Take] may have something new, or Wake is called.
func (w *Watch[E]) Wait() { <-w.wake }

// Wake ends the current or next Wait.
func (w *Watch[E]) Wake() { w.wake.Notify() }

// push queues a batch that does not count against QueueBytesMax.
func (w *Watch[E]) push(b Batch[E]) {
	w.queue = append(w.queue, b)
	w.Wake()
}

// progressed records that all events up to rev were received. A lagging member may report less than an earlier one,
// which is ignored. An unchanged revision is queued too: it tells the consumer that it is up to date.
func (w *Watch[E]) progressed(rev int64) {
	if rev+1 < w.next {
		return
	}
	w.next = rev + 1
	if !w.req.Progress {
		return
	}
	if n := len(w.queue); n > 0 && w.queue[n-1].Progress {
		w.queue[n-1].Revision = rev
		return
	}
	w.push(Batch[E]{Revision: rev, Progress: true})
}

func (w *Watch[E]) createRequest() *pb.WatchRequest {
	req := &pb.WatchCreateRequest{
		Key: []byte(w.req.Key), RangeEnd: []byte(w.req.End), StartRevision: w.start,
		PrevKv: w.req.PrevKV, ProgressNotify: w.req.Progress, WatchId: w.id,
	}
	if w.req.NoPut {
		req.Filters = append(req.Filters, pb.WatchCreateRequest_NOPUT)
	}
	if w.req.NoDelete {
		req.Filters = append(req.Filters, pb.WatchCreateRequest_NODELETE)
	}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: req}}
}
