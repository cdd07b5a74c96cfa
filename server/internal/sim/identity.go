package sim

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// This file stands in for package cluster in runs with [Mistakes]: it gives package identity its network and its waiting.
// An exchange of views takes no time.

const (
	// clusterTick is how often a member connects, reports its index, and tries to found, to publish itself and to write.
	clusterTick = 15 * time.Millisecond
	// singleFounderWait is as in package cluster.
	singleFounderWait = 500 * time.Millisecond
)

// smallFiles are the files of a directory besides the WAL and the checkpoint.
type smallFiles struct {
	clusterID uint64
	record    identity.Record
	reported  [maxNodes + 1]uint64 // by member id
	marker    identity.Verdict     // Same for none
}

// clusterState is what a process knows of its peers.
type clusterState struct {
	guard                   *identity.Guard
	started                 time.Duration
	firstStart, verified    bool
	startIndex, startCommit uint64
	sessions                [maxNodes + 1]int // the peer's epoch, while this member may send to it
	checked                 [maxNodes + 1]bool
	candidate               identity.ID
	proposing, ready        bool
}

// load starts a member after a while, in which it accepts connections and does not respond.
func (n *member) load() {
	if n.loading || n.files.marker != identity.Same {
		return
	}
	n.loading = true
	n.s.after(n.s.around(n.s.Loading), func() {
		if n.loading = false; !n.up && n.files.marker == identity.Same {
			n.start()
		}
	})
}

func (n *member) openCluster(rec replica.Recovered) {
	last := max(rec.Snapshot.Index, rec.BaseIndex+uint64(len(rec.Entries)))
	first := rec.Snapshot.Index == bootIndex && len(rec.Entries) == 0 && rec.HardState.GetTerm() <= bootTerm && len(n.store.members) > 1
	n.cluster = clusterState{
		started: n.s.now, firstStart: first, verified: !first, candidate: identity.ID(n.s.rng.Uint64() | 1),
		startIndex: last, startCommit: min(last, rec.HardState.GetCommit()),
	}
	n.cluster.guard, _ = identity.NewGuard(n.files.record, rec.Entries, func(r identity.Record) error { // which cannot fail
		n.files.record = r
		return nil
	})
	n.s.afterOn(n, 0, n.tick)
}

func (n *member) self(peer uint64) identity.Self {
	c, r := &n.cluster, n.files.record
	self := identity.Self{
		View: identity.View{
			ClusterID: n.files.clusterID, MemberID: n.id, Members: n.mach.Members(), Removed: n.mach.RemovedMembers(), Complete: true,
			ID: r.ID, Former: r.Former, HasLeader: n.lead != 0, Timeline: n.mach.Timeline(), Applied: n.index(), Reported: n.files.reported[peer],
		},
		PeerURLs: peerURLs(n.id), FirstStart: c.firstStart, HasKeys: n.mach.Revision() > 1, Pending: r.Pending,
		StartIndex: c.startIndex, Checked: c.checked[peer],
	}
	n.s.Mutant.describe(&self)
	return self
}

func peerURLs(id uint64) []string { return []string{fmt.Sprintf("http://m%d:2380", id)} }

func (n *member) responds() bool { return n.up && n.index() >= n.cluster.startCommit }

func (n *member) reaches(o *member) bool { return n.s.net.open(n.id, o.id) && n.s.net.open(o.id, n.id) }

func (n *member) tick() {
	n.s.afterOn(n, clusterTick, n.tick)
	if !n.responds() {
		return
	}
	for _, m := range n.mach.Members() {
		if o := n.s.nodes[m.ID-1]; o != n && n.up {
			n.connect(o)
		}
	}
	switch {
	case !n.up:
	case !n.cluster.verified:
		n.checkFirstStart()
	case n.cluster.ready:
		n.propose(command(state.KindPut, n.s.anyPut()), func(o outcome, _ *state.Result) { n.s.operator.wrote(n, o) })
	case !n.cluster.proposing:
		n.foundAndPublish()
	}
}

// connect opens a session, or reports the applied index on it. A session may outlast a partition.
func (n *member) connect(o *member) {
	c := &n.cluster
	switch {
	case !n.reaches(o):
		if n.s.chance(0.02) {
			c.sessions[o.id] = 0
		}
	case n.sendsTo(o):
		o.files.reported[n.id] = max(o.files.reported[n.id], n.index())
	case n.verify(o) && o.up && !slices.Contains(o.mach.RemovedMembers(), n.id):
		c.sessions[o.id], c.checked[o.id] = o.epoch, true
	}
}

// sendsTo reports whether there is a session. In runs without Mistakes there always is.
func (n *member) sendsTo(o *member) bool {
	return n.s.operator == nil || o.up && n.cluster.sessions[o.id] == o.epoch
}

// verify exchanges views, and reports whether n finds that both have one history.
func (n *member) verify(o *member) bool {
	if !n.responds() || !o.responds() || !n.reaches(o) {
		return false
	}
	own, theirs := n.self(o.id).View, o.self(n.id).View
	o.meet(own)
	return n.meet(theirs)
}

func (n *member) meet(other identity.View) bool {
	self := n.self(other.MemberID)
	switch verdict, reason := identity.Judge(self, other); verdict {
	case identity.Same:
		return true
	case identity.Adopt:
		return n.cluster.guard.Adopt(self, other) == nil
	case identity.Foreign:
		n.s.counts.Refusals++
	default:
		n.stopFor(verdict, reason)
	}
	return false
}

// stopFor marks the directory and ends the process.
func (n *member) stopFor(verdict identity.Verdict, reason error) {
	n.s.operator.stopping(n, verdict, reason)
	if verdict == identity.Lost || !n.s.Mutant.is(RemovalForgotten) {
		n.files.marker = verdict
	}
	n.stopped()
}

// accepts reports whether raft may have a message that was sent to the given start of this member.
func (n *member) accepts(from *member, epoch int, m *raftpb.Message) bool {
	if n.s.operator == nil {
		return n.welcome(from.id)
	}
	if epoch != n.epoch {
		return false
	}
	if ok, _ := n.cluster.guard.Admit(m, state.ClusterVersion3); !ok && !n.s.Mutant.is(IdentityIgnored) {
		n.verify(from)
		return false
	}
	return n.cluster.verified
}

// poll asks the members of a view.
func (n *member) poll(members []state.Member) (p identity.Poll) {
	for _, m := range members {
		switch o := n.s.nodes[m.ID-1]; {
		case o == n || !n.reaches(o):
		case o.responds():
			p.Add(o.self(0).View)
		case (o.up || o.loading) && !n.s.Mutant.is(LoadingIgnored):
			p.Loading++
		}
	}
	return p
}

func (n *member) checkFirstStart() {
	p := n.poll(n.mach.Members())
	for _, v := range p.Views {
		if n.meet(v); !n.up {
			return
		}
	}
	if n.cluster.verified = identity.MayStart(n.self(0), p, n.s.WaitForAll); n.cluster.verified {
		n.s.operator.opened(n, p)
	}
}

func (n *member) foundAndPublish() {
	c, r := &n.cluster, n.files.record
	_, term := n.mach.Applied()
	switch {
	case r.Confirmed():
		c.proposing = true
		me := &state.Member{ID: n.id, ClientURLs: []string{"client"}, Nonce: n.s.rng.Uint64()}
		n.propose(command(state.KindMember, me), func(o outcome, _ *state.Result) { c.ready = c.ready || o == applied })
		n.s.afterOn(n, electionTimeout, func() { c.proposing = false })
	case len(n.mach.Members()) == 1 && n.s.now < c.started+singleFounderWait:
	case r.ID == 0 && n.leads() && term == n.term:
		ignore := &request{n.s, never, func(outcome, *state.Result) {}}
		if _, err := n.driver.ProposeInTerm(command(state.KindMember, state.Identify(c.candidate)), term, ignore); err != nil {
			n.s.violate("founding", "member %d refuses the identity: %v", n.id, err)
		}
	}
}
