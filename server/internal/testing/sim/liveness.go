package sim

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Failure is what happens to one member while the others are a healthy majority.
type Failure int

// The failures.
const (
	StalledDisk  Failure = iota // no WAL write returns
	StalledApply                // nothing is applied
	Stop                        // it hands over if it leads, and ends
	Kill                        // it ends, and its connections break
	Disconnect                  // its messages are lost without notice
	failures
)

// Trial is one failure, under which the liveness oracles are checked.
type Trial struct {
	Failure  Failure
	Follower bool // it happens to a follower, not to the leader
	// LoseTransfer drops the first message that tells a member to take over.
	LoseTransfer bool
}

const (
	// trialMin is longer than the holder's lease on the slowest clock. trialMax is how long the majority may take to have a
	// working leader: twice slowWrite on that clock, as after an earlier handover, and some elections.
	trialMin, trialMax = 1500 * time.Millisecond, 4 * time.Second
	// noElection is for how long a stall must not change the term: until the fastest clock calls a write slow.
	noElection = slowWrite * 8 / 10
)

// trial lets one member of a settled cluster fail. The others must have a leader that commits their writes, and must keep
// the lease of a holder that renews it. It does nothing if they are no majority.
func (s *sim) trial(t Trial) {
	if !s.await(10*electionTimeout, s.agreed) {
		s.violate("election", "the healed members agree on no leader: %s", s.describe())
	}
	leader, members := s.leader(), s.members()
	if len(members) == 1 {
		return
	}
	victim := leader
	if i := slices.Index(members, leader); t.Follower {
		victim = members[(i+1+s.rng.IntN(len(members)-1))%len(members)]
	}
	healthy := slices.DeleteFunc(slices.Clone(members), func(n *member) bool { return n == victim })
	voters, _ := leader.mach.Voters()
	if all := len(voters); len(slices.DeleteFunc(voters, func(id uint64) bool { return !slices.Contains(healthy, s.nodes[id-1]) })) <= all/2 {
		return
	}
	s.counts.Trials++
	stall, homes := t.Failure == StalledDisk || t.Failure == StalledApply, healthy
	if stall {
		homes = members // a stalled member still serves renewals
	}
	s.hold(homes[s.rng.IntN(len(homes))])
	began, term := s.now, leader.term
	restore := s.inflict(t, victim)
	wrote := make(map[*member]time.Duration) // when the last acknowledged write was sent
	for s.now < began+trialMax {
		for _, n := range healthy {
			sent := s.now
			s.put(n, "trial", s.value(), func(o outcome, _ int64) {
				if o == applied {
					wrote[n] = max(wrote[n], sent)
				}
			})
		}
		s.runUntil(s.now + electionTimeout)
		l := s.leader()
		if stall && s.now <= began+noElection && (l == nil || l.term != term) {
			s.violate("election", "a stall of member %d deposed the leader after %v: %s", victim.id, s.now-began, s.describe())
		}
		if s.now >= began+trialMin && l != nil && (l != victim || t.Failure == StalledApply) &&
			!slices.ContainsFunc(healthy, func(n *member) bool { return wrote[n] < began+trialMin/2 }) {
			s.oracle.leases.held = 0
			s.net.loseTransfer = false
			restore()
			return
		}
	}
	s.violate("election", "%v after the failure of member %d, the majority has no working leader: %s", trialMax, victim.id, s.describe())
}

// agreed reports whether all members follow one leader, and have applied its whole log.
func (s *sim) agreed() bool {
	l := s.leader()
	return l != nil && slices.Contains(s.members(), l) && !slices.ContainsFunc(s.members(), func(n *member) bool {
		if !n.up {
			return true
		}
		st := n.rep.Status()
		return st.Leader != l.id || st.Term != l.term || st.Applied != l.rep.Status().LastIndex || st.Transferee+uint64(st.Queued+st.Pending) > 0
	})
}

// inflict starts a failure, and returns the function that ends it.
func (s *sim) inflict(t Trial, n *member) (restore func()) {
	s.net.loseTransfer = t.LoseTransfer
	switch t.Failure {
	case StalledDisk:
		n.diskStall.closed = true
		return func() { n.open(&n.diskStall) }
	case StalledApply:
		n.applyStall.closed = true
		n.slowApplies()
		return func() { n.open(&n.applyStall) }
	case Disconnect:
		s.net.healed = false
		for _, other := range s.nodes {
			s.net.cut(n.id, other.id)
			s.net.cut(other.id, n.id)
		}
		return s.net.heal
	}
	if t.Failure == Stop && n.leads() {
		n.handle(func(ctx context.Context) {
			if !n.driver.HandOver(ctx, "the member stops") {
				s.violate("election", "member %d stops without handing over to a healthy majority: %s", n.id, s.describe())
			}
			n.driver.Stop()
			s.afterOn(n, 0, n.kill)
		})
	} else {
		n.kill()
	}
	return func() {
		n.kill()
		n.restart()
	}
}

// hold grants a lease of one second, and renews it through one member until the trial ends.
func (s *sim) hold(home *member) {
	id := 1 + s.rng.Int64N(1<<62)
	granted := false
	home.propose(command(state.KindLeaseGrant, &pb.LeaseGrantRequest{ID: id, TTL: 1}), func(o outcome, _ *state.Result) {
		granted = o == applied
	})
	s.oracle.leases.held = id
	if !s.await(requestTimeout, func() bool { return granted }) {
		s.violate("liveness", "a healthy cluster grants no lease: %s", s.describe())
	}
	home.handle(func(ctx context.Context) { home.keepHeld(ctx, id) })
}

// keepHeld has one renewal under way at a time, like a keepalive stream.
func (n *member) keepHeld(ctx context.Context, id int64) {
	leases := n.s.oracle.leases
	for leases.held == id {
		call := leases.beginCall()
		due := n.s.now + heartbeatInterval/2
		finish := n.beginRenewal(id)
		ttl, err := n.lessor.Renew(ctx, id)
		finish(err != nil)
		if err == nil {
			leases.renewed(call, id, time.Duration(ttl)*time.Second)
			due = call.sent + time.Second/3
		}
		n.sleep(max(due-n.s.now, 0))
	}
}
