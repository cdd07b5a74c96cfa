package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	leasedPrefix = "leased/"
	// leasesPerClient is how many ids a leaseClient uses.
	leasesPerClient = 8
	// leaseThink is the mean time between the actions of a leaseClient, and between its renewals.
	leaseThink = 100 * time.Millisecond
)

// leaseClient uses a few lease ids without a session's care. It grants them again, revokes them, stops renewing one for
// about its TTL, and goes on renewing those that have ended.
type leaseClient struct {
	s           *sim
	ids         []int64
	silentUntil map[int64]time.Duration
}

func (s *sim) startLeaseClients() {
	for i := range s.LeaseClients {
		c := &leaseClient{s: s, silentUntil: make(map[int64]time.Duration)}
		for k := range leasesPerClient {
			c.ids = append(c.ids, int64(1+i*leasesPerClient+k))
		}
		s.after(s.around(leaseThink), c.act)
		s.after(s.around(leaseThink), c.keepAlive)
	}
}

// act does one thing to one lease, and another after a while.
func (c *leaseClient) act() {
	s := c.s
	if !s.load {
		return
	}
	s.after(s.around(leaseThink), c.act)
	n, id := s.pick(), oneOf(s.rng, c.ids...)
	switch p := s.rng.IntN(100); {
	case !n.up:
	case p < 40:
		c.grant(n, id)
	case p < 60:
		c.revoke(n, id)
	case p < 80:
		c.silentUntil[id] = s.now + c.drawSilence()
	default:
		n.timeToLive(id)
	}
}

// drawSilence returns a time just below or above some TTL.
func (c *leaseClient) drawSilence() time.Duration {
	return time.Duration(c.drawTTL())*time.Second - leaseThink + c.s.around(3*leaseThink)
}

func (c *leaseClient) drawTTL() int64 { return 1 + c.s.rng.Int64N(c.s.TTL) }

// grant grants a lease, unless it exists. Then it attaches keys, and may use the lease at once through any member.
func (c *leaseClient) grant(n *member, id int64) {
	s := c.s
	n.propose(command(state.KindLeaseGrant, &pb.LeaseGrantRequest{ID: id, TTL: c.drawTTL()}), c.thenUse(id))
	for k := range s.rng.IntN(3) {
		put := &pb.PutRequest{Key: fmt.Appendf(nil, "%s%d/%d", leasedPrefix, id, k), Value: []byte(s.value()), Lease: id}
		n.propose(command(state.KindPut, put), ignoreOutcome)
	}
}

// revoke revokes a lease, and often grants its id again at once.
func (c *leaseClient) revoke(n *member, id int64) {
	n.propose(command(state.KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: id}), c.thenUse(id))
	if c.s.chance(0.5) {
		c.grant(n, id)
	}
}

// thenUse returns a completion that renews or reads the lease through any member, which may not have applied the write yet.
func (c *leaseClient) thenUse(id int64) func(outcome, *state.Result) {
	return func(outcome, *state.Result) {
		switch n := c.s.pick(); {
		case !n.up || !c.s.load:
		case c.s.chance(0.3):
			n.renewAll([]int64{id}, func() {})
		case c.s.chance(0.3):
			n.timeToLive(id)
		}
	}
}

// keepAlive renews leases in one call, and again after the response or a timeout.
func (c *leaseClient) keepAlive() {
	s := c.s
	if !s.load {
		return
	}
	next := sync.OnceFunc(func() { s.after(s.around(leaseThink), c.keepAlive) })
	s.after(clientTimeout, next)
	ids := slices.DeleteFunc(slices.Clone(c.ids), func(id int64) bool { return c.silentUntil[id] > s.now })
	if n := s.pick(); n.up && len(ids) > 0 {
		n.renewAll(ids, next)
	}
}

// raceExpiry follows the proposal and the outcome of each expiry. It may renew one of the leases, as a holder does that
// is just too late. Random renewals seldom hit these moments.
func (s *sim) raceExpiry(ids []int64) {
	if !s.faulty || !s.chance(0.3) {
		return
	}
	n, id := s.pick(), oneOf(s.rng, ids...)
	s.ask(n, func() { n.renewAll([]int64{id}, func() {}) })
}

// renewAll renews leases through the member's lessor. done follows unless the member ends.
func (n *member) renewAll(ids []int64, done func()) {
	leases := n.s.oracle.leases
	n.handle(func(ctx context.Context) {
		call := leases.beginCall()
		finish := n.beginRenewal(ids...)
		ttls, err := n.lessor.RenewAll(ctx, ids)
		finish(err != nil)
		if err == nil {
			for i, id := range ids {
				leases.renewed(call, id, time.Duration(ttls[i])*time.Second)
			}
		}
		done()
	})
}

func (n *member) timeToLive(id int64) {
	leases := n.s.oracle.leases
	n.handle(func(ctx context.Context) {
		call := leases.beginRead(id)
		status, err := n.lessor.TimeToLive(ctx, id, true)
		leases.checkStatus(n, call, id, status, err)
	})
}
