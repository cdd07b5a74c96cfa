package sim

import (
	"errors"
	"math"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// applyGraceMin is how long a renewal waits for the leader's applier, on the fastest clock.
const applyGraceMin = 80 * time.Millisecond

// leaseOracle follows the leases through the log, and compares their ends with what clients were told.
type leaseOracle struct {
	s        *sim
	grants   map[int64][]*grant // by id, oldest first: an id may be granted again after its end
	expiries []*expiry          // that may be in the log, oldest first
	held     int64              // the lease of a trial's holder; 0 for none
}

// grant is one lease, from the entry that grants it to the entry that ends it.
type grant struct {
	id         int64
	ttl        time.Duration
	index, end uint64        // end is math.MaxUint64 until then
	renewed    time.Duration // when it was granted, or the last acknowledged renewal was sent
	expiring   bool          // some leader has proposed its expiry
	expiredBy  *expiry       // nil unless an expiry has ended it
}

func (g *grant) live() bool { return g.end == math.MaxUint64 }

// expiry is a leader's decision that leases have run out.
type expiry struct {
	*state.ExpireLeases
	leader *member
	term   uint64
	at     time.Duration
}

// since returns the time from t to the decision on the leader's clock, rounded up.
func (e *expiry) since(t time.Duration) time.Duration {
	return e.leader.local(e.at).Sub(e.leader.local(t)) + time.Microsecond
}

// leaseCall is the state of the cluster when a client's call began.
type leaseCall struct {
	sent        time.Duration
	index       uint64        // the highest that any member had applied
	promised    time.Duration // for TimeToLive: the grant's renewed
	leaderIndex uint64        // the lowest that any leader had applied
}

func newLeaseOracle(s *sim) *leaseOracle {
	return &leaseOracle{s: s, grants: make(map[int64][]*grant)}
}

// lastGrant returns the last grant of an id up to an index, or nil.
func (o *leaseOracle) lastGrant(id int64, index uint64) *grant {
	for _, g := range slices.Backward(o.grants[id]) {
		if g.index <= index {
			return g
		}
	}
	return nil
}

// at returns the lease that has the id at an index, or nil.
func (o *leaseOracle) at(id int64, index uint64) *grant {
	if g := o.lastGrant(id, index); g != nil && g.end > index {
		return g
	}
	return nil
}

// applying follows a command that no member has applied before.
func (o *leaseOracle) applying(e replica.Entry, c state.Command) {
	switch r := c.Request.(type) {
	case *pb.LeaseGrantRequest:
		if o.at(r.ID, e.Index) == nil {
			g := &grant{id: r.ID, ttl: time.Duration(r.TTL) * time.Second, index: e.Index, end: math.MaxUint64, renewed: o.s.now}
			o.grants[r.ID] = append(o.grants[r.ID], g)
		}
	case *pb.LeaseRevokeRequest:
		if g := o.at(r.ID, e.Index); g != nil {
			g.end = e.Index
		}
	case *state.ExpireLeases:
		for _, id := range r.IDs {
			o.expire(e, id, r.Seen)
		}
	}
}

// proposing notes a leader's decision. The leader may have been deposed without knowing, so only a decision that is
// applied must be right.
func (o *leaseOracle) proposing(leader *member, term uint64, r *state.ExpireLeases) *expiry {
	e := &expiry{ExpireLeases: r, leader: leader, term: term, at: o.s.now}
	o.expiries = append(o.expiries, e)
	for _, id := range r.IDs {
		if g := o.lastGrant(id, r.Seen); g != nil {
			g.expiring = true
		}
	}
	return e
}

// dropped notes that a decision was reported as not applied.
func (o *leaseOracle) dropped(e *expiry) {
	o.expiries = slices.DeleteFunc(o.expiries, func(other *expiry) bool { return other == e })
}

// expire checks an expiry in the log. It must be a decision of the leader of the entry's term, made at least a TTL after
// the last acknowledged renewal was sent. Of a decision that was proposed several times, the first attempt counts.
func (o *leaseOracle) expire(entry replica.Entry, id int64, seen uint64) {
	s := o.s
	s.counts.Expiries++
	if id == o.held {
		s.violate("renewal", "lease %x expires although its holder renews it through a healthy majority: %s", id, s.describe())
	}
	i := slices.IndexFunc(o.expiries, func(e *expiry) bool {
		return e.term == entry.Term && e.Seen == seen && slices.Contains(e.IDs, id)
	})
	if i < 0 {
		s.violate("lease", "lease %x ends by an entry of term %d, whose leader did not decide that", id, entry.Term)
	}
	e, g := o.expiries[i], o.lastGrant(id, seen)
	switch {
	case g == nil:
		s.violate("lease", "member %d ends lease %x, which was not granted up to index %d", e.leader.id, id, seen)
	case e.since(g.renewed) < g.ttl:
		s.violate("lease", "member %d ends lease %x %v after its grant or last acknowledged renewal; its time to live is %v",
			e.leader.id, id, e.since(g.renewed), g.ttl)
	case g.live():
		g.end = entry.Index
		g.expiredBy = e
	default:
		s.countIf(o.at(id, entry.Index) != nil, ExpiryMetReusedID)
	}
}

func (o *leaseOracle) beginCall() leaseCall {
	c := leaseCall{sent: o.s.now, index: o.s.oracle.index(), leaderIndex: o.s.oracle.index()}
	for _, n := range o.s.nodes {
		if n.up && n.leads() {
			c.leaderIndex = min(c.leaderIndex, n.index())
		}
	}
	return c
}

// renewed checks the response to a renewal, whose ttl is 0 for a lease that is gone. It must be true of a lease that had
// the id during the call. A leader that has waited in vain for its applier may also respond for a lease whose end it has
// not applied.
func (o *leaseOracle) renewed(c leaseCall, id int64, ttl time.Duration) {
	floor := c.index
	if o.s.now-c.sent >= applyGraceMin {
		floor = c.leaderIndex
	}
	candidates := slices.DeleteFunc(slices.Clone(o.grants[id]), func(g *grant) bool { return g.end <= floor })
	if ttl == 0 {
		o.s.counts.RenewalsRefused++
		if o.existedThroughout(c, id) && !slices.ContainsFunc(candidates, func(g *grant) bool { return g.expiring }) {
			o.s.violate("lease", "a renewal reports lease %x as gone, but the lease exists and no leader has proposed its expiry", id)
		}
		return
	}
	o.s.counts.Renewals++
	// The newest lease that fits must keep the promise: a leader that responded for an older one starts the newest later.
	for _, g := range slices.Backward(candidates) {
		if g.ttl == ttl && (g.expiredBy == nil || g.expiredBy.since(c.sent) >= ttl) {
			g.renewed = max(g.renewed, c.sent)
			return
		}
	}
	o.s.violate("lease", "a renewal of lease %x, sent at %v, is acknowledged for %v, but the lease has ended or has another TTL", id, c.sent, ttl)
}

func (o *leaseOracle) existedThroughout(c leaseCall, id int64) bool {
	g := o.at(id, c.index)
	return g != nil && g.live()
}

// beginRead is beginCall for TimeToLive.
func (o *leaseOracle) beginRead(id int64) leaseCall {
	c := o.beginCall()
	if g := o.at(id, c.index); g != nil {
		c.promised = g.renewed
	}
	return c
}

// leastRemaining returns the whole seconds that are left, on the fastest clock, of what was promised before the call.
func (o *leaseOracle) leastRemaining(c leaseCall, g *grant) int64 {
	elapsed := time.Duration(float64(o.s.now-c.promised)*(1+o.s.ClockSpread)) + time.Microsecond
	return int64(max(g.ttl-elapsed, 0) / time.Second)
}

// checkStatus checks the response of a member to TimeToLive, which is a linearizable read.
func (o *leaseOracle) checkStatus(n *member, c leaseCall, id int64, status rpcresult.LeaseStatus, err error) {
	s := o.s
	switch g := o.at(id, n.index()); {
	case errors.Is(err, state.ErrLeaseNotFound) && o.existedThroughout(c, id):
		s.violate("lease", "member %d does not find lease %x, which exists", n.id, id)
	case err != nil:
		return
	case g == nil || time.Duration(status.Granted)*time.Second != g.ttl || !slices.Equal(status.Keys, n.mach.LeaseKeys(id)):
		s.violate("lease", "member %d reports %+v for lease %x, which is %+v in the log", n.id, status, id, g)
	case o.existedThroughout(c, id) && (status.Remaining < o.leastRemaining(c, g) || status.Remaining > status.Granted):
		s.violate("lease", "member %d reports that %d of %d seconds remain of lease %x", n.id, status.Remaining, status.Granted, id)
	}
	s.oracle.read(n, n.index(), c.index)
	s.counts.LeaseReads++
}

// overdue returns the leases whose TTL has certainly passed on a leader's clock.
func (o *leaseOracle) overdue(leader *member) (grants []*grant) {
	for _, id := range leader.lessor.Leases() {
		g := o.at(id, leader.index())
		if g == nil {
			o.s.violate("lease", "member %d has lease %x at index %d, but the log does not", leader.id, id, leader.index())
		}
		began := max(leader.leases.promotedAt, leader.leases.grantedAt[id], leader.leases.renewedAt[id])
		if leader.leases.renewing[id] == 0 && leader.local(o.s.now).Sub(leader.local(began)) > g.ttl {
			grants = append(grants, g)
		}
	}
	return grants
}
