package sim

import (
	"context"
	"slices"
	"time"
)

const (
	// auditInterval is longer than two of the lessor's expiry intervals.
	auditInterval = 120 * time.Millisecond
	// The node's promises, with a margin for its ticks: after these times without a leader, ElectionOverdue and Leaderless are closed.
	overdueAfter    = 4 * electionTimeout
	leaderlessAfter = 3*time.Second + electionTimeout
)

// tenure is the time for which a member has known one leader, or none.
type tenure struct {
	began time.Duration
	ctx   context.Context // the node's; nil until the first audit
	ended context.Context // that of an earlier tenure, or nil
}

// audit periodically compares what a member's parts publish with the member's state.
func (n *member) audit() {
	n.afterLocal(auditInterval, n.audit)
	n.auditStore()
	n.auditLeadership()
	n.auditExpiries()
	n.auditHub()
}

// auditStore checks the copies of the machine's state that are read without its lock.
func (n *member) auditStore() {
	store, m := n.applied, n.mach
	for _, figure := range []struct {
		name    string
		current bool
	}{
		{"applied index", store.Applied() == n.index()},
		{"revision", store.Revision() == m.Revision()},
		{"compact revision", store.CompactRevision() == m.CompactRevision()},
		{"live size", store.LiveBytes() == m.Size().Live},
		{"count of operations", store.Totals().Counts == m.Counts()},
		{"count of leases", store.LeaseCounts().All() == int64(m.LeaseCount())},
		{"list of quotas", slices.Equal(store.Quotas(), m.Quotas())},
	} {
		if !figure.current {
			n.s.violate("published", "member %d publishes an outdated %s at index %d", n.id, figure.name, n.index())
		}
	}
}

// auditLeadership checks the signals on which forwarded calls are repeated, and streams that require a leader end.
func (n *member) auditLeadership() {
	s, d := n.s, n.driver
	if n.tenure.ctx == nil {
		n.tenure.ctx = d.Tenure()
	}
	overdue, leaderless := tryReceive(d.ElectionOverdue()), tryReceive(d.Leaderless())
	lasted := n.local(s.now).Sub(n.local(n.tenure.began))
	running := min(lasted, n.local(s.now).Sub(n.local(n.resumedAt)))
	switch {
	case d.Leader() != n.lead || d.Term() != n.term:
		s.violate("published", "member %d publishes leader %d in term %d: %s", n.id, d.Leader(), d.Term(), n.describe())
	case n.tenure.ctx.Err() != nil, n.tenure.ended != nil && n.tenure.ended.Err() == nil:
		s.violate("published", "the tenures of member %d do not end with its changes of leader", n.id)
	case (overdue || leaderless) && (n.lead != 0 || lasted < 2*electionTimeout):
		s.violate("published", "member %d reports a long time without a leader, %v after its leader became %d", n.id, lasted, n.lead)
	case n.lead == 0 && (running > overdueAfter && !overdue || running > leaderlessAfter && !leaderless):
		s.violate("published", "member %d does not report that it has had no leader for %v", n.id, running)
	}
}

// auditExpiries requires that a leader with an overdue lease proposes some expiry before the next audit.
// A pause that a shorter one has replaced still delays the timers that it had caught, which may include the lessor's.
func (n *member) auditExpiries() {
	before := n.leases.overdue
	n.leases.overdue = nil
	if !n.promoted() || n.leases.proposing > 0 || n.s.now < n.resumedAt {
		return
	}
	n.leases.overdue = n.s.oracle.leases.overdue(n)
	for _, g := range n.leases.overdue {
		if slices.Contains(before, g) {
			n.s.violate("liveness", "member %d leads, and does not propose the expiry of lease %x, which has run out", n.id, g.id)
		}
	}
}

// auditHub checks the hub's counts, on which the limits of watchers and lazy replication depend.
func (n *member) auditHub() {
	watchers := 0
	for _, st := range n.streams {
		watchers += len(st.active())
	}
	got := n.hub.Stats()
	if got.Streams != int64(len(n.streams)) || got.Watchers != int64(watchers) || got.Lagging < 0 || len(n.streams) == 0 && got.Lagging > 0 {
		n.s.violate("published", "member %d counts %+v, and has %d streams with %d watchers", n.id, got, len(n.streams), watchers)
	}
}
