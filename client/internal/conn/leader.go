package conn

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// The leader is looked for after searchWritesMin writes to other members, so a client that rarely writes never looks
	// for it. Each search that does not find it among the endpoints doubles the number, up to searchWritesMax.
	searchWritesMin = 16
	searchWritesMax = 1 << 14
	// leaderSilence is how long a request at the leader may wait before the other members are asked for a new leader.
	leaderSilence = 150 * time.Millisecond
	// A client is busy when it has written busyWrites times within busyTime.
	busyWrites = 32
	busyTime   = time.Second
)

// leaderTracker remembers the leader's endpoint. Writes go there, which saves two messages and makes larger batches. Reads
// and watches stay at the endpoint in use, to spread the load, unless the client is busy writing. Such a client mostly
// waits for other clients' writes, as in a lock's wait queue, and the leader learns of those first (docs/internals/decisions.md).
//
// A wrong guess is harmless, because every member accepts writes.
type leaderTracker struct {
	pool    *Pool
	created time.Time

	at     atomic.Pointer[Endpoint] // nil while the leader is unknown
	term   atomic.Uint64            // the highest in any response
	stray  atomic.Int64             // writes to other members since the last search
	limit  atomic.Int64             // the value of stray that starts a search
	asking atomic.Bool              // a goroutine is asking the members

	writes atomic.Int64 // to the leader while another endpoint was in use
	lap    atomic.Int64 // when writes last passed a multiple of busyWrites, in nanoseconds after created

	mu sync.Mutex // held while term and at change together
}

func newLeaderTracker(p *Pool) *leaderTracker {
	t := &leaderTracker{pool: p, created: time.Now()}
	t.limit.Store(searchWritesMin)
	return t
}

// forWrites returns the leader's endpoint; nil if it is not known, or not connected.
func (t *leaderTracker) forWrites() *Endpoint {
	if ep := t.at.Load(); ep != nil && ep.usable() {
		return ep
	}
	return nil
}

// forget clears the leader if it is at ep.
func (t *leaderTracker) forget(ep *Endpoint) {
	if t.at.CompareAndSwap(ep, nil) {
		ep.depose()
	}
}

// depose clears the endpoint's term, unless requests in flight still need it, see suspect.
func (ep *Endpoint) depose() {
	if ep.requests.Load() == 0 {
		ep.ledInTerm.Store(0)
	}
}

// responded learns from the header of a response from ep.
func (t *leaderTracker) responded(ep *Endpoint, write bool, h *pb.ResponseHeader) {
	term := h.GetRaftTerm()
	if term == 0 || len(t.pool.all()) == 1 {
		return
	}
	if term > t.term.Load() {
		t.found(nil, term)
	}
	if led := ep.ledInTerm.Load(); led != 0 && led < term {
		ep.ledInTerm.CompareAndSwap(led, 0) // the member is alive and knows of the new term
	}
	switch {
	case !write:
	case t.at.Load() == ep:
		t.followIfBusy(ep)
	case t.stray.Add(1) >= t.limit.Load():
		t.ask(func() { t.search(t.pool.ctx) })
	}
}

// followIfBusy counts a write at the leader, and makes that the endpoint in use if there are many. It requires a pipe:
// etcd gains nothing from the move, and delays the events of a watch that has moved.
func (t *leaderTracker) followIfBusy(leader *Endpoint) {
	pool := t.pool
	if pool.InUse() == leader || leader.pipe.Load() == nil || t.writes.Add(1)%busyWrites != 1 {
		return
	}
	now := max(1, int64(time.Since(t.created)))
	if last := t.lap.Swap(now); last == 0 || time.Duration(now-last) > busyTime {
		return
	}
	pool.current.Store(leader)
	pool.cfg.Observer.EndpointChanged()
}

// found records which endpoint leads in a term, or nil if that is unknown. It ignores past terms.
func (t *leaderTracker) found(ep *Endpoint, term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch old := t.term.Load(); {
	case term < old || term == old && ep == nil:
		return
	case term > old:
		t.limit.Store(searchWritesMin)
		t.stray.Store(0)
	}
	t.term.Store(term)
	old := t.at.Swap(ep)
	if old != nil && old != ep {
		old.depose()
	}
	if ep == nil {
		return
	}
	ep.ledInTerm.Store(term)
	if old != ep {
		t.pool.cfg.Logger.Debug("sending writes to the leader", "endpoint", ep.name, "term", term)
	}
}

// restart forgets the leader and its term, because the terms of another cluster are unrelated.
func (t *leaderTracker) restart() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.term.Store(0)
	if old := t.at.Swap(nil); old != nil {
		old.ledInTerm.Store(0)
	}
}

// ask runs f on a goroutine, unless one is running.
func (t *leaderTracker) ask(f func()) {
	if !t.asking.CompareAndSwap(false, true) {
		return
	}
	if !t.pool.start(func() { defer t.asking.Store(false); f() }) {
		t.asking.Store(false)
	}
}

// search asks all members for the leader.
func (t *leaderTracker) search(ctx context.Context) {
	members := make(map[uint64]*Endpoint)
	var leader, term uint64
	for _, ep := range t.pool.all() {
		s := t.status(ctx, ep)
		members[s.GetHeader().GetMemberId()] = ep
		if s.GetLeader() != 0 && s.GetRaftTerm() >= term {
			leader, term = s.GetLeader(), s.GetRaftTerm()
		}
	}
	t.stray.Store(0)
	if ep := members[leader]; leader != 0 && ep != nil {
		t.found(ep, term)
		return
	}
	t.limit.Store(min(2*t.limit.Load(), searchWritesMax))
}

// status returns the status of the member at ep, or nil if it does not respond or is not verified.
func (t *leaderTracker) status(ctx context.Context, ep *Endpoint) *pb.StatusResponse {
	if !ep.usable() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var resp pb.StatusResponse
	if _, err := t.pool.send(Probe(ctx), ep, statusRequest(), &resp); err != nil || !ep.verified() {
		return nil
	}
	return &resp
}

// suspect is called when a request at ep is slow. If ep's member was the leader and another member knows a newer one, it
// is hung or partitioned. Its connection is then closed, much sooner than a health check would close it.
func (t *leaderTracker) suspect(ep *Endpoint) {
	term := ep.ledInTerm.Load()
	if term == 0 {
		return
	}
	t.ask(func() {
		ctx := t.pool.ctx
		for _, other := range t.pool.all() {
			if other == ep {
				continue
			}
			s := t.status(ctx, other)
			if s.GetLeader() == 0 || s.GetRaftTerm() <= term || !ep.ledInTerm.CompareAndSwap(term, 0) {
				continue
			}
			t.pool.cfg.Logger.Warn("former leader is not responding; closing its connection", "endpoint", ep.name)
			t.found(nil, s.GetRaftTerm())
			t.pool.Leave(ep)
			ep.reset()
			t.search(ctx)
			return
		}
	})
}
