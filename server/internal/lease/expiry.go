package lease

import (
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// expiryInterval is how often the leader looks for leases that have ended. It omits the looks at which none can have.
	expiryInterval = 50 * time.Millisecond
	// expiryPauseMax is the shortest TTL that the state machine grants. A lease that is granted during a pause therefore
	// does not end before the pause does.
	expiryPauseMax = time.Second
	// expiryBatch bounds the leases of one log entry: a few milliseconds of
	// applying, between which puts go on.
	expiryBatch = 1000
	// expiriesMax bounds the batches that are on their way through the log: one
	// may be applied while the next is committed. Of more, those that wait are
	// packed into one entry, and a put waits until all are applied: with four,
	// many leases ended a third sooner beside a busy disk, and the slowest put
	// took twice as long.
	expiriesMax = 2
)

// expiry is the proposed end of a batch of leases.
type expiry struct {
	term      uint64
	ids       []int64
	seen      uint64 // index of the log up to which the clock knew of grants
	uncertain bool   // an earlier attempt may be in the log
}

// expiries are the batches of the present term.
type expiries struct {
	inFlight int
	retries  []expiry // to be proposed again
	backlog  bool     // leases are due that wait for a batch in flight
}

// expire is the expiry task's step. It proposes the end of one batch of leases, and the batches that are to be retried.
func (l *Lessor) expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.ready || l.clock.Len() == 0 {
		return // until Follow sees a lease
	}
	l.expiryTask.WakeAfter(expiryInterval)
	x := &l.expiries
	retries := x.retries
	x.retries = nil
	for _, e := range retries {
		if e.ids = l.clock.Expiring(e.ids); len(e.ids) > 0 {
			l.propose(e)
		}
	}
	if x.backlog = x.inFlight+len(x.retries) >= expiriesMax; x.backlog {
		return
	}
	now := l.cfg.Scheduler.Now()
	ids := l.clock.Due(now, expiryBatch)
	if len(ids) > 0 && !l.propose(expiry{term: l.term, ids: ids, seen: l.seen}) {
		return
	}
	l.expired.Add(int64(len(ids)))
	next, ok := l.clock.Next()
	switch {
	case !ok:
	case !next.After(now):
		l.expiryTask.Wake()
	case x.inFlight == 0 && len(x.retries) == 0: // a batch that fails makes its leases due again
		l.expiryTask.WakeAfter(expiryPause(next.Sub(now)))
	}
}

// expiryPause returns the time until the next look, if no lease ends sooner than after d.
func expiryPause(d time.Duration) time.Duration {
	d = min(d, expiryPauseMax)
	return (d + expiryInterval - 1).Truncate(expiryInterval)
}

// propose proposes a batch, in its term and in no other, and reports whether the loop took it. The caller holds mu.
func (l *Lessor) propose(e expiry) bool {
	c := state.Command{Kind: state.KindExpireLeases, Request: &state.ExpireLeases{IDs: e.ids, Seen: e.seen}}
	_, err := l.cfg.Node.ProposeInTerm(c, e.term, node.Callback(func(_ proto.Message, err error) { l.proposed(e, err) }))
	if err != nil {
		l.failed(e)
		return false
	}
	l.expiries.inFlight++
	return true
}

// proposed takes the outcome of a batch. One of an earlier term is ignored: the clock has restarted since.
func (l *Lessor) proposed(e expiry, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.term != l.term {
		return
	}
	l.expiries.inFlight--
	if err != nil {
		e.uncertain = e.uncertain || !errors.Is(err, node.ErrStale) && !errors.Is(err, rpcresult.ErrTooManyRequests)
		l.failed(e)
	} else if l.expiries.backlog {
		l.expiryTask.Wake()
	}
}

// failed lets the leases of a batch that is surely not in the log run on, so that they become due again. A batch that
// may be there may still end them, so they are not renewed any more, and it is retried. The caller holds mu.
func (l *Lessor) failed(e expiry) {
	if e.uncertain {
		l.expiries.retries = append(l.expiries.retries, e)
	} else {
		l.clock.Restore(e.ids)
	}
}
