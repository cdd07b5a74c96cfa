package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// guideWritesMin is how many writes go to another endpoint than the leader's before the leader is looked for, so that a
	// program that has little to say asks for nothing. When it was looked for in vain, as it is not among the endpoints, it
	// takes twice as many the next time, up to guideWritesMax.
	guideWritesMin = 16
	guideWritesMax = 1 << 14
	// guideTimeout bounds the question to one member.
	guideTimeout = time.Second
	// leaderSilence is how long a request at the leader may go without a word before the other members are asked whether
	// they have elected another one.
	leaderSilence = 150 * time.Millisecond
	// A client is busy when it has written busyWrites times within busyTime.
	busyWrites = 32
	busyTime   = time.Second
)

// guide knows which endpoint is the leader's. Writes go there, if it is connected: another member would pass them on, which
// is two messages more, and would have less to put into one batch. Reads and watches stay with the endpoint in use, so that
// they are spread over the members, unless the client is busy writing: such a one mostly waits for what others write, as in a
// line for a lock. The leader knows of that first, and can spare followers at which nobody waits (docs/decisions.md).
//
// It is a guess that costs nothing when it is wrong: every member takes writes.
type guide struct {
	core *core

	at    atomic.Pointer[endpoint] // the leader's; nil while it is not known
	term  atomic.Uint64            // the newest that an answer has told
	stray atomic.Int64             // writes that went elsewhere since the leader was last looked for
	limit atomic.Int64             // of stray, when the leader is looked for
	asks  atomic.Bool              // somebody asks the members

	writes atomic.Int64 // that the leader has answered while another endpoint was in use
	lap    atomic.Int64 // when they last were a multiple of busyWrites: monotonic nanoseconds of the client's clock

	mu sync.Mutex // held while term and at change together
}

func newGuide(co *core) *guide {
	g := &guide{core: co}
	g.limit.Store(guideWritesMin)
	return g
}

// forWrites returns the leader's endpoint; nil if it is not known, or not connected.
func (g *guide) forWrites() *endpoint {
	if ep := g.at.Load(); ep != nil && ep.ready() {
		return ep
	}
	return nil
}

// forget makes ep not the leader's any more.
func (g *guide) forget(ep *endpoint) {
	if g.at.CompareAndSwap(ep, nil) {
		ep.depose()
	}
}

// depose notes that the endpoint is not the leader's any more. What is in flight at it may still be in doubt.
func (ep *endpoint) depose() {
	if ep.requests.Load() == 0 {
		ep.led.Store(0)
	}
}

// answered notes what the header of an answer to a request at ep tells.
func (g *guide) answered(ep *endpoint, m method, h *pb.ResponseHeader) {
	term := h.GetRaftTerm()
	if term == 0 || len(g.core.pool.all()) == 1 {
		return
	}
	if term > g.term.Load() {
		g.found(nil, term)
	}
	if led := ep.led.Load(); led != 0 && led < term {
		ep.led.CompareAndSwap(led, 0) // it lives, and has been told
	}
	switch {
	case !m.write:
	case g.at.Load() == ep:
		g.followIfBusy(ep)
	case g.stray.Add(1) >= g.limit.Load():
		g.ask(func() { g.look(g.core.ctx) })
	}
}

// followIfBusy counts a write at the leader, and makes that the endpoint in use if there are many. Only where there is a
// pipe: etcd gains nothing by it, and lets a watch that has moved wait for its events.
func (g *guide) followIfBusy(leader *endpoint) {
	pool := g.core.pool
	if pool.inUse() == leader || leader.pipe.Load() == nil || g.writes.Add(1)%busyWrites != 1 {
		return
	}
	now := int64(g.core.clock.now().mono)
	if last := g.lap.Swap(now); last == 0 || time.Duration(now-last) > busyTime {
		return
	}
	pool.use(leader)
	for _, h := range g.core.watches {
		h.Moved()
	}
}

// found notes which endpoint leads in a term: nil, if that is not known. A term that has passed says nothing.
func (g *guide) found(ep *endpoint, term uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch old := g.term.Load(); {
	case term < old || term == old && ep == nil:
		return
	case term > old:
		g.limit.Store(guideWritesMin)
		g.stray.Store(0)
	}
	g.term.Store(term)
	old := g.at.Swap(ep)
	if old != nil && old != ep {
		old.depose()
	}
	if ep == nil {
		return
	}
	ep.led.Store(term)
	if old != ep {
		g.core.log.Debug("sending writes to the leader", "endpoint", ep.name, "term", term)
	}
}

// restart forgets the leader and its term: those of a restored cluster start over.
func (g *guide) restart() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.term.Store(0)
	if old := g.at.Swap(nil); old != nil {
		old.led.Store(0)
	}
}

// ask runs f on a goroutine, unless one runs.
func (g *guide) ask(f func()) {
	if !g.asks.CompareAndSwap(false, true) {
		return
	}
	if !g.core.start(func() { defer g.asks.Store(false); f() }) {
		g.asks.Store(false)
	}
}

// look asks all members who leads.
func (g *guide) look(ctx context.Context) {
	members := make(map[uint64]*endpoint)
	var leader, term uint64
	for _, ep := range g.core.pool.all() {
		s := g.status(ctx, ep)
		members[s.GetHeader().GetMemberId()] = ep
		if s.GetLeader() != 0 && s.GetRaftTerm() >= term {
			leader, term = s.GetLeader(), s.GetRaftTerm()
		}
	}
	g.stray.Store(0)
	if ep := members[leader]; leader != 0 && ep != nil {
		g.found(ep, term)
		return
	}
	g.limit.Store(min(2*g.limit.Load(), guideWritesMax))
}

// status asks the member at ep; nil if there is no answer.
func (g *guide) status(ctx context.Context, ep *endpoint) *pb.StatusResponse {
	if !ep.ready() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, guideTimeout)
	defer cancel()
	var resp pb.StatusResponse
	if _, err := g.core.transport.unary(ctx, ep, request{method: methodStatus.full, body: &pb.StatusRequest{}}, &resp); err != nil {
		return nil
	}
	return &resp
}

// doubt is told that a request at ep has had no answer for a while. If ep was the leader's, and another member knows a new
// leader, then ep hangs or is cut off: a leader that lives would have answered, or have been told. Its connection is given
// up, with what is in flight on it, much sooner than a member is that only says nothing.
func (g *guide) doubt(ep *endpoint) {
	term := ep.led.Load()
	if term == 0 {
		return
	}
	g.ask(func() {
		ctx := g.core.ctx
		for _, other := range g.core.pool.all() {
			if other == ep {
				continue
			}
			s := g.status(ctx, other)
			if s.GetLeader() == 0 || s.GetRaftTerm() <= term || !ep.led.CompareAndSwap(term, 0) {
				continue
			}
			g.core.log.Warn("former leader is not responding; closing its connection", "endpoint", ep.name)
			g.found(nil, s.GetRaftTerm())
			g.core.pool.leave(ep)
			ep.reset()
			g.look(ctx)
			return
		}
	})
}
