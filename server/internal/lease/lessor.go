package lease

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Node is what a Lessor needs of raft.
type Node interface {
	Leader() uint64
	Tenure() context.Context
	Confirm(ctx context.Context) error
	ConfirmQuorum(done func(index uint64, err error))
	ProposeInTerm(c state.Command, term uint64, to rpcresult.Completion) (node.Pending, error)
}

// Config is everything that a Lessor uses. All fields are required.
type Config struct {
	MemberID uint64
	Node     Node
	Store    *node.Store
	// Call reaches ServeCall of another member.
	Call func(ctx context.Context, to uint64, method byte, body []byte) ([]byte, error)
	// Scheduler has the time of all grants, renewals and expiries. Callers wait through it.
	Scheduler node.Scheduler

	RequestTimeout, ElectionTimeout time.Duration
	// Stopped is closed when the member ends.
	Stopped <-chan struct{}
}

// Lessor renews and expires leases on the leader, and forwards to the leader on other members. The leases themselves
// are in the replicated machine.
//
// Invariant: no lease ends before the send time of its last acknowledged renewal plus its TTL. It holds because:
//
//  1. A renewal is answered only after a quorum has confirmed this leader's term since the renewal arrived. Every
//     later leader starts its clock after that, and gives every lease its full TTL.
//  2. An expiry is bound to its proposer's term, so a deposed leader cannot revoke a lease that its successor has
//     renewed (etcd #12528, #15247).
//  3. A lease whose expiry was proposed is not renewed any more (etcd #20615).
//
// Expiry does not wait for this member's disk or applier, so a renewal must not either: it needs the quorum only.
type Lessor struct {
	cfg                     Config
	renewed, expired        atomic.Int64
	expiryTask, renewalTask node.Task

	mu    sync.Mutex // protects the fields below
	clock *Clock
	term  uint64 // in which this member leads, else 0
	ready bool   // clock runs: an entry of this term is applied, so every lease is known
	seen  uint64 // index up to which the clock knows of grants and revocations

	expiries expiries
	renewals []*renewal // confirmed, and waiting for the applier
}

// minTTLSeconds is the floor of a grant through the etcd API, etcd's own at its
// default election timeout.
const minTTLSeconds = 2

// NewLessor returns the Lessor of a member that does not lead.
func NewLessor(c Config) *Lessor {
	l := &Lessor{cfg: c, clock: New()}
	l.expiryTask = c.Scheduler.NewTask("lease expiry", l.expire)
	l.renewalTask = c.Scheduler.NewTask("lease renewal", l.completeQueued)
	return l
}

// Stats returns how many leases this member has renewed, and proposed for expiry, as the leader.
func (l *Lessor) Stats() (renewed, expired int64) { return l.renewed.Load(), l.expired.Load() }

// Lead is told by the loop, before any entry of the term is handed to the
// applier, that this member leads in term; 0 says that it does not lead.
func (l *Lessor) Lead(term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == term {
		return
	}
	l.term, l.ready, l.expiries = term, false, expiries{}
	l.clock.Demote()
}

// Follow keeps the clock in step with what was applied. The first batch that
// ends in an entry of this member's own term shows that all earlier entries
// are applied: from then on every lease is known and gets its full TTL.
func (l *Lessor) Follow(b node.Batch) {
	l.mu.Lock()
	term, ready := l.term, l.ready
	if ready && b.Term >= term {
		l.track(b)
	}
	l.mu.Unlock()
	if !ready && term != 0 && b.Term >= term {
		l.promote(term)
	}
}

// promote starts the clock, in constant time.
func (l *Lessor) promote(term uint64) {
	var leases *state.LeaseSet
	var seen uint64
	l.cfg.Store.With(func(m *state.Machine) {
		seen, _ = m.Applied()
		leases = m.LeaseSet()
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term {
		return
	}
	l.clock.Promote(leases, l.cfg.Scheduler.Now())
	l.ready, l.seen = true, seen
	l.expiryTask.Wake()
}

// track follows a batch's grants and revocations. The caller holds mu.
func (l *Lessor) track(b node.Batch) {
	if len(b.Leases) > 0 {
		if l.clock.Len() == 0 {
			l.expiryTask.Wake()
		}
		now := l.cfg.Scheduler.Now()
		for _, e := range b.Leases {
			if e.Revoked {
				l.clock.Revoke(e.ID)
			} else {
				l.clock.Grant(e.ID, time.Duration(e.TTL)*time.Second, now)
			}
		}
	}
	if l.seen = b.Index; len(l.renewals) > 0 {
		l.renewalTask.Wake()
	}
}

// remaining tells what is left of a lease, once a quorum has confirmed that this member
// leads and all that was committed is applied.
func (l *Lessor) remaining(ctx context.Context, id int64) (left time.Duration, known bool, err error) {
	term, err := l.withClock(0, func(time.Time) {})
	if err == nil {
		err = l.cfg.Node.Confirm(ctx)
	}
	if err == nil {
		_, err = l.withClock(term, func(now time.Time) { left, known = l.clock.Remaining(id, now) })
	}
	return left, known, err
}

// withClock runs f on the clock if this member leads in the given term, or in any if that
// is 0, and returns the term. Callers compare the term before and after a confirmation,
// which another leader may have given once this one was deposed.
func (l *Lessor) withClock(term uint64, f func(now time.Time)) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.ready || term != 0 && term != l.term {
		return 0, node.ErrNotLeading
	}
	f(l.cfg.Scheduler.Now())
	return l.term, nil
}
