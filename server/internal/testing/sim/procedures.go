package sim

import (
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// The operator's changes of members in a run with Mistakes, and the manual's recovery at its end.

const (
	// operatorIDs limits the member ids of a run. The last spareIDs are left for its end.
	operatorIDs, spareIDs = 40, operatorHosts
	// replaceTick is how often `member replace` looks at the members.
	replaceTick = 50 * time.Millisecond
	// patience is how long a step of the manual may take once all faults have ended.
	patience = 60 * electionTimeout
)

// newID returns a member id for a host.
func (op *operator) newID(h *host) uint64 {
	s := op.s
	n := newMember(s, uint64(len(s.nodes)+1))
	n.host = h
	n.gone = true
	s.nodes = append(s.nodes, n)
	s.oracle.members = append(s.oracle.members, state.Member{ID: n.id})
	return n.id
}

func (op *operator) hasSpareIDs() bool { return len(op.s.nodes) < operatorIDs-spareIDs }

// readyLeader returns a leader that serves, or nil.
func (op *operator) readyLeader() *member {
	if n := op.s.leader(); n != nil && n.cluster.ready {
		return n
	}
	return nil
}

// memberAt returns the member that n's cluster has at a host, or the zero Member.
func (n *member) memberAt(h *host) state.Member {
	return identity.View{Members: n.mach.Members()}.At(h.peerURLs())
}

// follows reports whether the host serves as a member of the leader's cluster.
func (h *host) follows(leader *member) bool {
	n := h.member
	return h.serves() && n.lead == leader.id && n.files.record.ID == leader.files.record.ID && leader.memberAt(h).ID == n.id
}

// mayRemove reports whether the cluster keeps a quorum without the member at a host.
func (op *operator) mayRemove(leader *member, h *host) bool {
	voters, healthy := 0, 0
	for _, m := range leader.mach.Members() {
		o := op.s.nodes[m.ID-1].host
		if m.Learner || o == h {
			continue
		}
		voters++
		if o.follows(leader) {
			healthy++
		}
	}
	return h != leader.host && healthy > voters/2
}

// grow adds a host that is not a member to a cluster of fewer than four. A new host starts before or after that, with
// either initial-cluster-state.
func (op *operator) grow() {
	s, leader := op.s, op.readyLeader()
	h := op.hosts[s.rng.IntN(len(op.hosts))]
	if leader == nil || len(leader.mach.Members()) >= 4 || leader.memberAt(h).ID != 0 || !h.empty && h.member.files.marker != identity.Same || !op.hasSpareIDs() {
		return
	}
	op.add(leader, h)
}

// add adds a voter at a host.
func (op *operator) add(leader *member, h *host) {
	s := op.s
	if !h.empty && slices.Contains(leader.mach.RemovedMembers(), h.member.id) { // the entry may come after finish has begun
		h.replacing = true
	}
	if h.off {
		h.listed = append(s.hostsOf(leader.mach.Members()), h)
		h.existing = s.chance(0.5)
		h.off = false
		h.startLater()
	}
	change := &state.MemberChange{ID: op.newID(h), PeerURLs: h.peerURLs()}
	s.afterOn(leader, s.around(s.Outage/4), func() { leader.change(state.KindMemberAdd, change, 0) })
}

// noteReusedDirectories marks the hosts that n's cluster has added again while they have a removed member's directory.
func (op *operator) noteReusedDirectories(n *member) {
	for _, h := range op.hosts {
		if !h.empty && n.memberAt(h).ID != 0 && slices.Contains(n.mach.RemovedMembers(), h.member.id) {
			h.replacing = true
		}
	}
}

// shrink removes a member.
func (op *operator) shrink() {
	leader, h := op.readyLeader(), op.s.pick().host
	if leader != nil && leader.memberAt(h).ID != 0 && op.mayRemove(leader, h) {
		op.s.counts.Removed++
		leader.change(state.KindMemberRemove, &state.MemberChange{ID: leader.memberAt(h).ID}, 0)
	}
}

// replaceAny replaces a member, and empties its volume before, meanwhile or afterwards.
func (op *operator) replaceAny() {
	s, leader := op.s, op.readyLeader()
	h := s.pick().host
	if leader == nil || !op.mayRemove(leader, h) || !op.hasSpareIDs() {
		return
	}
	s.after(s.around(s.Outage/2), func() {
		if s.faulty && op.settled() {
			op.change([]*host{h}, (*host).wipe)
		}
	})
	step := op.replacement(h, leader.files.record.ID)
	end := s.now + 5*s.Outage
	var repeat func()
	repeat = func() {
		if s.faulty && s.now < end && !step() {
			s.after(replaceTick, repeat)
		}
	}
	s.after(s.around(s.Outage/2), repeat)
}

// replacement returns the step function of `member replace` for a host of a cluster, which reports whether it is done.
func (op *operator) replacement(h *host, cluster identity.ID) (step func() bool) {
	op.s.counts.Replacements++
	id := op.newID(h)
	return func() bool {
		i := slices.IndexFunc(op.s.nodes, func(n *member) bool {
			return n.up && n.leads() && n.cluster.ready && n.files.record.ID == cluster
		})
		if i < 0 {
			return false
		}
		leader := op.s.nodes[i]
		h.replacing = true
		switch m := leader.memberAt(h); {
		case m.ID == 0:
			leader.change(state.KindMemberAdd, &state.MemberChange{ID: id, PeerURLs: h.peerURLs(), Learner: true, MaxLearners: operatorHosts}, 0)
		case m.ID != id:
			if op.mayRemove(leader, h) {
				leader.change(state.KindMemberRemove, &state.MemberChange{ID: m.ID}, 0)
			}
		case !m.Learner:
			h.replacing = false
			return true
		case identity.HasRun(m):
			leader.change(state.KindMemberPromote, &state.MemberChange{ID: id}, 0)
		}
		return false
	}
}

// failDNS takes a host's name out of the DNS for a while.
func (op *operator) failDNS() {
	h := op.s.pick().host
	op.s.counts.DNSFailures++
	h.unresolved = true
	op.s.after(op.s.around(2*op.s.Outage), func() { h.unresolved = false })
}

// finish checks liveness. Without mistakes every member serves, and after any of them the manual's recovery works.
func (op *operator) finish() {
	s := op.s
	for _, h := range op.hosts {
		h.unresolved = false
		h.otherCA = false
	}
	tampered := slices.ContainsFunc(s.nodes, func(n *member) bool { return n.tampered })
	replacing := slices.ContainsFunc(op.hosts, func(h *host) bool { return h.replacing })
	if !tampered && !replacing && s.counts.Forces == 0 {
		if !s.await(patience, op.allServe) {
			s.violate("liveness", "without a mistake, not all members serve: %s", s.describe())
		}
		return
	}
	s.runUntil(s.now + 3*time.Second) // all meet
	leader := op.readyLeader()
	if leader == nil {
		leader = op.forceSurvivor()
	}
	if leader != nil {
		op.repair(leader)
	}
}

// allServe reports whether there is a leader, and all its members serve.
func (op *operator) allServe() bool {
	leader := op.readyLeader()
	return leader != nil && !slices.ContainsFunc(op.s.hostsOf(leader.mach.Members()), func(h *host) bool { return !h.follows(leader) })
}

func (h *host) stop() {
	h.off = true
	h.member.kill()
}

// forceSurvivor stops all hosts and forces the one with the most data. It returns nil if no write has survived.
func (op *operator) forceSurvivor() *member {
	s := op.s
	for _, h := range op.hosts {
		h.stop()
	}
	s.runUntil(s.now + 5*s.Loading)
	candidates := slices.DeleteFunc(s.current(), func(n *member) bool { return n.store.revision == 1 || n.hasAppliedRemoval() })
	if len(candidates) == 0 {
		return nil
	}
	survivor := slices.MaxFunc(candidates, func(a, b *member) int { return int(a.store.index) - int(b.store.index) })
	survivor.host.off = false
	if !op.force(survivor) || !s.await(patience, survivor.host.serves) {
		s.violate("liveness", "member %d does not serve after it was forced alone", survivor.id)
	}
	return survivor
}

// repair replaces, one at a time and with unchanged settings, each founder and member that does not follow the leader.
func (op *operator) repair(leader *member) {
	s, cluster := op.s, leader.files.record.ID
	var broken []*host
	for _, h := range op.hosts {
		if h.follows(leader) {
			continue
		}
		h.stop()
		if slices.Contains(op.founders(), h) || leader.memberAt(h).ID != 0 {
			broken = append(broken, h)
		}
	}
	s.runUntil(s.now + 5*s.Loading)
	for _, h := range broken {
		if h.existing { // it is given the settings that `member add` prints
			h.listed = []*host{leader.host, h}
		}
		h.member.tampered = true
		h.wipe()
		op.replaceEmptied(h, cluster)
	}
}

// ranUntilRemoved reports whether the host's directory has the log of a member that was then removed. A host that starts
// before its replacement may join as the old member, if that has never run. The operator then empties it again.
func (h *host) ranUntilRemoved() bool {
	n := h.member
	return !h.empty && !n.up && n.files.marker == identity.Removed && n.inspect().State == identity.Member
}

// replaceEmptied runs `member replace` for an emptied host, which starts before or after it is added. A single founder
// cannot ask, so it starts afterwards.
func (op *operator) replaceEmptied(h *host, cluster identity.ID) {
	s := op.s
	if h.listsPeers() && s.chance(0.5) {
		h.off = false
		h.member.restart()
		s.runUntil(s.now + s.around(s.Outage))
	}
	step := op.replacement(h, cluster)
	added := s.nodes[len(s.nodes)-1].id
	for end := s.now + patience; !step() || !h.serves(); s.runUntil(s.now + replaceTick) {
		if leader := op.readyLeader(); leader != nil && leader.memberAt(h).ID == added {
			if h.ranUntilRemoved() && h.member.id != added {
				h.wipe()
			}
			h.off = false
			h.member.restartIfDown()
		}
		if s.now > end {
			s.violate("liveness", "the emptied host %d does not serve after member replace: %s", h.address, s.describe())
		}
	}
}
