package sim

import (
	"bytes"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/watch"
)

var errInterrupted = errors.New("sim: the stream was interrupted")

// watchStream stands in for one call of rpc.Watch: a coroutine that owns a watch.Stream. It is also that stream's
// watch.Sink, and passes each response to the watch oracle.
type watchStream struct {
	watchOracle
	epoch  int
	stream *watch.Stream
	slow   float64 // the chance that the sink blocks after a response

	requests    []func() // that the coroutine has not handled yet
	stepDue     bool
	interrupted bool
}

// openStream starts a stream. On a member that is down, the stream has ended at once.
func (n *member) openStream(slow float64) *watchStream {
	st := &watchStream{watchOracle: watchOracle{s: n.s, n: n}, epoch: n.epoch, slow: slow}
	if n.up {
		n.spawn(st.serve)
	}
	return st
}

func (st *watchStream) hasEnded() bool { return st.interrupted || !st.n.up || st.epoch != st.n.epoch }

// serve is the coroutine. Like a stream whose token is revoked, it ends with a report of what it has delivered.
func (st *watchStream) serve() {
	n := st.n
	st.stream = n.hub.NewStream()
	n.streams = append(n.streams, st)
	for !st.interrupted {
		st.serveNext()
		n.blockUntil(st.hasWork)
	}
	st.closing = true
	if err := st.stream.ReportDelivered(st); err != nil {
		st.violate("cannot report what it has delivered: %v", err)
	}
	st.stream.Close()
	n.streams = slices.DeleteFunc(n.streams, func(other *watchStream) bool { return other == st })
}

// hasWork is polled while the coroutine waits. If neither the stream nor the dispatcher has work, nothing more will be
// sent, so nothing may be missing.
func (st *watchStream) hasWork() bool {
	if tryReceive(st.stream.Ready()) {
		st.stepDue = true
	}
	if st.stepDue || st.interrupted || len(st.requests) > 0 {
		return true
	}
	if !st.n.dispatcher.woken {
		st.checkComplete()
	}
	return false
}

// serveNext handles a request or makes a step. If both are due it does either, as a select statement does.
func (st *watchStream) serveNext() {
	switch {
	case len(st.requests) > 0 && (!st.stepDue || st.s.chance(0.5)):
		handle := st.requests[0]
		st.requests = st.requests[1:]
		handle()
	case st.stepDue:
		st.step()
	}
}

func (st *watchStream) step() {
	st.compactBefore = st.n.mach.CompactRevision()
	var err error
	st.stepDue, err = st.stream.Step(st)
	switch {
	case errors.Is(err, errInterrupted), errors.Is(err, errRead):
		st.interrupted = true
	case err != nil:
		st.violate("fails: %v", err)
	case st.stepDue || len(st.stream.Ready()) > 0:
		st.n.sleep(st.s.around(switchDelay)) // so that batches are published between two steps
	}
}

func (st *watchStream) create(w *watcher) {
	st.watchers = append(st.watchers, w)
	st.requests = append(st.requests, func() {
		id, revision, err := st.stream.Create(w.request)
		st.created(w, id, revision, err)
	})
}

func (st *watchStream) cancel(w *watcher) {
	st.requests = append(st.requests, func() {
		if !slices.Contains(st.watchers, w) {
			return
		}
		if !st.stream.Cancel(w.id) {
			st.violate("has dropped %v without notice", w)
		}
		st.remove(w)
	})
}

func (st *watchStream) requestProgress() {
	st.requests = append(st.requests, func() {
		st.stream.RequestProgress()
		st.progressRequested()
	})
}

func (st *watchStream) tick() {
	st.requests = append(st.requests, func() {
		if st.stream.Ticking() {
			st.stream.Tick()
		}
		st.ticked()
	})
}

// Events implements watch.Sink.
func (st *watchStream) Events(b *watch.Batch) error {
	return st.send(func() {
		var response pb.WatchResponse
		if err := proto.Unmarshal(bytes.Join(b.Events, nil), &response); err != nil {
			st.violate("sends events that cannot be decoded: %v", err)
		}
		for _, id := range b.IDs {
			st.s.note("events", st.n.id, uint64(id), uint64(b.Revision))
			st.checkEvents(st.watcher(id), b, response.GetEvents())
		}
	})
}

// Progress implements watch.Sink. Reports to single watchers come in a map's order, so they must draw no random number.
func (st *watchStream) Progress(id, revision int64) error {
	if id == watch.AllWatchers {
		return st.send(func() { st.checkStreamProgress(revision) })
	}
	st.checkWatcherProgress(st.watcher(id), revision)
	return nil
}

// Compacted implements watch.Sink.
func (st *watchStream) Compacted(id, compactRevision int64) error {
	return st.send(func() { st.checkCompacted(st.watcher(id), compactRevision) })
}

// send delivers a response, and then blocks if the client is slow.
func (st *watchStream) send(deliver func()) error {
	if st.interrupted {
		return errInterrupted
	}
	deliver()
	if s := st.s; s.faulty && s.chance(st.slow) {
		s.counts.BlockedSends++
		st.n.sleep(s.around(oneOf(s.rng, ms(2), ms(20), ms(200))))
	}
	return nil
}
