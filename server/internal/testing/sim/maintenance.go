package sim

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// What operators and monitors request.

// commitFresh is for how long an applied entry lets a health check pass.
const commitFresh = time.Second

// compact compacts through some member, and again after a while.
func (s *sim) compact() {
	if !s.load {
		return
	}
	s.after(s.around(s.Compactions), s.compact)
	if n := s.pick(); n.up {
		back := s.rng.Int64N(oneOf[int64](s.rng, 3, 200, 200))
		n.compact(max(n.mach.Revision()-back, 1))
	}
}

// compact makes old revisions unreadable, as a client or the leader's compactor does.
func (n *member) compact(revision int64) {
	s := n.s
	c := command(state.KindCompact, &pb.CompactionRequest{Revision: revision})
	if n.leads() && s.chance(0.3) {
		if err := n.driver.ProposeOnce(c); err != nil {
			s.violate("ack", "member %d refuses a compaction: %v", n.id, err)
		}
		return
	}
	n.propose(c, func(o outcome, r *state.Result) {
		if o == applied && r != nil && r.Err == nil {
			s.counts.Compactions++
			n.awaitSweep(revision)
		}
	})
}

// awaitSweep waits as a physical compaction does, and often saves the result at once.
func (n *member) awaitSweep(revision int64) {
	swept, err := n.driver.Swept(revision)
	if err != nil {
		n.s.violate("ack", "member %d refuses to wait for a compaction: %v", n.id, err)
	}
	installs := n.installs
	n.handle(func(ctx context.Context) {
		err := scheduler{n}.Wait(ctx, swept)
		if err == nil && n.installs == installs && n.mach.SweptTo() < revision {
			n.s.violate("published", "member %d reports a sweep up to %d, but is at %d", n.id, revision, n.mach.SweptTo())
		}
		if n.s.chance(0.5) {
			n.save()
		}
	})
}

// checkSwept requires that an applier which goes idle has finished the last compaction.
func (n *member) checkSwept() {
	if m := n.mach; m.SweptTo() < m.CompactRevision() {
		n.s.violate("liveness", "member %d stops sweeping before the compact revision %d", n.id, m.CompactRevision())
	}
}

// checkHealth makes a health check, which may pass only if the member has applied an entry recently. done gets its result.
func (n *member) checkHealth(done func(error)) {
	n.handle(func(ctx context.Context) {
		began := n.s.now
		err := n.driver.CheckCommits(ctx)
		if idle := n.local(began).Sub(n.local(n.publishedAt)); err == nil && idle > commitFresh {
			n.s.violate("published", "member %d passes a health check, but has applied nothing for %v", n.id, idle)
		}
		done(err)
	})
}

// monitor checks the health of some member, whatever the result.
func (s *sim) monitor() {
	if n := s.pick(); n.up {
		n.checkHealth(func(error) {})
	}
}

// requireHealth requires that some member of the settled cluster passes a health check.
func (s *sim) requireHealth() {
	n := oneOf(s.rng, s.members()...)
	n.checkHealth(func(err error) {
		if err != nil {
			s.violate("liveness", "member %d of a settled cluster fails a health check: %v", n.id, err)
		}
	})
	if !s.await(requestTimeout, s.settled) {
		s.violate("liveness", "the members do not settle after a health check: %s", s.describe())
	}
}

// moveLeader is `move-leader`, which may succeed only if the target has led.
func (n *member) moveLeader(to *member) {
	term := n.term
	n.handovers++
	n.handle(func(ctx context.Context) {
		err := n.driver.MoveLeader(ctx, to.id)
		n.handovers--
		if err == nil && to.lastLed < term {
			n.s.violate("leader", "member %d reports a transfer to member %d, which has not led since term %d", n.id, to.id, term)
		}
	})
}

// takeOver requests leadership, as a member does before it removes the leader.
func (n *member) takeOver(leader *member) {
	n.handovers++
	n.handle(func(ctx context.Context) {
		n.driver.TakeOver(ctx, leader.id)
		n.handovers--
	})
}
