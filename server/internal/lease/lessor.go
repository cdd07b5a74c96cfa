package lease

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Node is what a Lessor needs of raft.
type Node interface {
	Leader() uint64
	Tenure() context.Context
	Confirm(ctx context.Context) error
	ConfirmQuorum(ctx context.Context) (index uint64, err error)
	ProposeInTerm(c state.Command, term uint64) (node.Pending, error)
}

// Config is everything that a Lessor uses. All fields are required.
type Config struct {
	MemberID uint64
	Node     Node
	Store    *node.Store
	// Call reaches ServeCall of another member.
	Call func(ctx context.Context, to uint64, method byte, body []byte) ([]byte, error)
	// Now is the time of all grants, renewals and expiries.
	Now func() time.Time

	RequestTimeout, ElectionTimeout time.Duration
	MaxLeases                       int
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
	cfg              Config
	renewed, expired atomic.Int64
	begun            chan struct{} // capacity 1: there may be leases to time

	mu    sync.Mutex // protects the fields below
	clock *Clock
	term  uint64 // in which this member leads, else 0
	ready bool   // clock runs: an entry of this term is applied, so every lease is known
	seen  uint64 // index up to which the clock knows of grants and revocations
}

// minTTLSeconds is the floor of a grant through the etcd API, etcd's own at its
// default election timeout.
const minTTLSeconds = 2

// NewLessor returns the Lessor of a member that does not lead.
func NewLessor(c Config) *Lessor { return &Lessor{cfg: c, clock: New(), begun: make(chan struct{}, 1)} }

// Stats returns how many leases this member has renewed, and proposed for expiry, as the leader.
func (l *Lessor) Stats() (renewed, expired int64) { return l.renewed.Load(), l.expired.Load() }

// timing reports whether there are leases that this member ends.
func (l *Lessor) timing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ready && l.clock.Len() > 0
}

// begin wakes Run.
func (l *Lessor) begin() {
	select {
	case l.begun <- struct{}{}:
	default:
	}
}

// Lead is told by the loop, before any entry of the term is handed to the
// applier, that this member leads in term; 0 says that it does not lead.
func (l *Lessor) Lead(term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == term {
		return
	}
	l.term, l.ready = term, false
	l.clock.Demote()
}

// Follow keeps the clock in step with what was applied. The first batch that
// ends in an entry of this member's own term shows that all earlier entries
// are applied: from then on every lease is known and gets its full TTL.
func (l *Lessor) Follow(b node.Batch) {
	l.mu.Lock()
	term, ready := l.term, l.ready
	if ready && len(b.Leases) == 0 {
		l.seen = b.Index
	}
	l.mu.Unlock()
	switch {
	case term == 0 || b.Term < term:
	case ready:
		l.track(term, b)
	default:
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
	l.clock.Promote(leases, l.cfg.Now())
	l.ready, l.seen = true, seen
	l.begin()
}

func (l *Lessor) track(term uint64, b node.Batch) {
	if len(b.Leases) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term {
		return
	}
	now := l.cfg.Now()
	if l.clock.Len() == 0 {
		l.begin()
	}
	for _, e := range b.Leases {
		if e.Revoked {
			l.clock.Revoke(e.ID)
		} else {
			l.clock.Grant(e.ID, seconds(e.TTL), now)
		}
	}
	l.seen = b.Index
}

func seconds(n int64) time.Duration { return time.Duration(n) * time.Second }

// applyGrace is how long a renewal waits for the applier before it is answered from the
// clock alone. The wait makes a renewal see a revocation that another member has
// already acknowledged.
const applyGrace = 100 * time.Millisecond

// renew gives leases their full TTL again if this member leads and a quorum
// confirms it after the call began. A ttl of 0 says that the lease is gone.
func (l *Lessor) renew(ctx context.Context, ids []int64) ([]time.Duration, error) {
	ttls := make([]time.Duration, len(ids))
	unknown := 0
	extend := func(now time.Time) {
		unknown = 0
		for i, id := range ids {
			var ok bool
			if ttls[i], ok = l.clock.Renew(id, now); !ok {
				if _, expiring := l.clock.Remaining(id, now); !expiring {
					unknown++
				}
			}
		}
	}
	// The leases are extended at once, so that none expires while the quorum is asked.
	term, err := l.withClock(0, extend)
	if err != nil {
		return nil, err
	}
	index, err := l.cfg.Node.ConfirmQuorum(ctx)
	if err != nil {
		return nil, err
	}
	applied := l.cfg.Store.AwaitApplied(ctx, index, applyGrace)
	if _, err = l.withClock(term, extend); err == nil && unknown > 0 && !applied {
		// The grant of an unknown lease may be among the entries that are not applied.
		if !l.cfg.Store.AwaitApplied(ctx, index, l.cfg.RequestTimeout) {
			return nil, rpc.ErrTimeout
		}
		_, err = l.withClock(term, extend)
	}
	if err != nil {
		return nil, err
	}
	for _, ttl := range ttls {
		if ttl > 0 {
			l.renewed.Add(1)
		}
	}
	return ttls, nil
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
	f(l.cfg.Now())
	return l.term, nil
}
