package sim

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

const (
	// farewell is how long a member lives on, and is heard, after it was removed. The server has the same, but longer.
	farewell = 100 * time.Millisecond
	// maxNodes bounds all members that there ever are in a run.
	mostVoters, mostLearners, maxNodes = 5, 2, 24
)

// standing is where a node stands with the cluster.
type standing struct {
	gone     bool            // removed and stopped, or never begun
	ending   bool            // it will be gone
	unwanted bool            // its removal was asked for
	extra    map[uint64]bool // members that a known member has vouched for

	removedAt    uint64 // the index of its removal; 0 for none
	removalAcked bool
}

// current returns the nodes that are members, by the newest entry that was applied anywhere.
func (s *sim) current() []*member {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *member) bool {
		return n.gone || !slices.ContainsFunc(s.oracle.members, func(m state.Member) bool { return m.ID == n.id })
	})
}

// reconfigure proposes some change of members through some member. Requests that will be refused are part of it.
func (s *sim) reconfigure() {
	n := s.pick()
	if !n.up {
		return
	}
	voters, learners := n.mach.Voters()
	switch k := s.rng.IntN(10); {
	case len(learners) > 0 && k < 4:
		s.promote(learners[s.rng.IntN(len(learners))])
	case k < 7 && len(s.nodes) < maxNodes && len(voters)+len(learners) < mostVoters+1:
		s.add(n, s.chance(0.7) || len(voters) >= mostVoters)
	default:
		s.remove(n, slices.Clone(s.nodes))
	}
}

// resize takes the cluster one step on its way down to LeastVoters, up to mostVoters, and down again.
func (s *sim) resize() {
	n, voters := s.pick(), s.oracle.configuration().voters
	if !n.up || n.lead == 0 {
		return
	}
	s.growing = len(voters) <= s.LeastVoters || s.growing && len(voters) < mostVoters
	switch _, learners := n.mach.Voters(); {
	case !s.growing:
		s.remove(n, slices.Clone(voters))
	case len(learners) > 0:
		s.promote(learners[s.rng.IntN(len(learners))])
	case len(s.nodes) < maxNodes && len(s.oracle.members) < mostVoters:
		s.add(n, s.chance(0.3))
	}
}

// addLearner proposes a new learner as soon as there is a leader.
func (s *sim) addLearner() {
	if n := s.leader(); n != nil {
		s.add(n, true)
	} else if s.faulty {
		s.after(heartbeatInterval, s.addLearner)
	}
}

// add adds a new member through n.
func (s *sim) add(n *member, learner bool) {
	added := newMember(s, uint64(len(s.nodes)+1))
	added.gone = true // until it is a member
	s.nodes = append(s.nodes, added)
	urls := []string{fmt.Sprint("u", added.id)}
	n.change(state.KindMemberAdd, &state.MemberChange{ID: added.id, PeerURLs: urls, Learner: learner, MaxLearners: mostLearners}, 0)
}

// remove removes one of the candidates through n, or first a member whose log is damaged. It leaves LeastVoters, not
// counting those whose removal was asked for before and may still come.
func (s *sim) remove(n *member, candidates []*member) {
	now := s.oracle.configuration()
	stays := func(v *member) bool { return !v.unwanted && slices.Contains(now.voters, v) }
	if now.count(stays) <= s.LeastVoters {
		candidates = slices.DeleteFunc(candidates, stays)
	}
	if damaged := slices.DeleteFunc(s.current(), func(v *member) bool { return !v.damaged() }); len(damaged) > 0 {
		candidates = damaged
	}
	if len(candidates) == 0 {
		return
	}
	target := candidates[s.rng.IntN(len(candidates))]
	if s.leader() == target && s.chance(0.5) { // what the server does before it removes its leader
		target.transfer()
	}
	n.removeMember(target)
}

// removeMember is `member remove`.
func (n *member) removeMember(target *member) {
	target.unwanted = true
	n.propose(command(state.KindMemberRemove, &state.MemberChange{ID: target.id}), func(_ outcome, r *state.Result) {
		if r != nil && r.Err == nil {
			n.acknowledgeRemoval(target)
		}
	})
}

// acknowledgeRemoval stands in for package cluster: if an odd number of voters remains, it waits until a majority of
// them has applied the removal. The server then gives the others a moment, on which nothing may rely.
func (n *member) acknowledgeRemoval(target *member) {
	s := n.s
	if remaining := s.oracle.configurationAt(target.removedAt); len(remaining.voters)%2 == 1 && !target.removalSpread() {
		s.afterOn(n, heartbeatInterval/8, func() { n.acknowledgeRemoval(target) })
		return
	}
	target.removalAcked = true
	s.checkMajorities(target)
	n.passed(RemovalAcked)
}

// removalSpread reports whether a majority of the remaining voters has ever applied this member's removal.
func (n *member) removalSpread() bool {
	return n.s.oracle.configurationAt(n.removedAt).majority(func(v *member) bool { return v.everApplied >= n.removedAt })
}

// promote promotes a learner, as the leader does: in its term, and when the learner has most of its log.
func (s *sim) promote(id uint64) {
	n := s.leader()
	if n == nil {
		return
	}
	st := n.rep.Status()
	for _, p := range st.Peers {
		if p.ID == id && p.Match*10 >= st.LastIndex*9 {
			n.change(state.KindMemberPromote, &state.MemberChange{ID: id}, st.Term)
		}
	}
}

// change puts a change of members into the log.
func (n *member) change(kind state.Kind, change *state.MemberChange, term uint64) {
	ignore := func(outcome, *state.Result) {}
	if term == 0 {
		n.propose(command(kind, change), ignore)
	} else if _, err := n.driver.ProposeInTerm(command(kind, change), term, n.newRequest(ignore)); err != nil {
		n.s.violate("members", "member %d refuses a change: %v", n.id, err)
	}
}

// reconfigured follows the members as they are after an entry that nobody had applied before.
func (s *sim) reconfigured(n *member) {
	now := n.mach.Members()
	if slices.EqualFunc(now, s.oracle.members, func(a, b state.Member) bool { return a.ID == b.ID && a.Learner == b.Learner }) {
		return
	}
	s.counts.Reconfigurations++
	s.note("members", n.id, uint64(len(now)))
	for _, m := range now {
		fresh := s.nodes[m.ID-1]
		if fresh.gone && !fresh.ending && fresh.store == nil {
			s.counts.Joined++
			fresh.join(now)
		}
		was := slices.ContainsFunc(s.oracle.members, func(b state.Member) bool { return b.ID == m.ID && b.Learner })
		if was && !m.Learner {
			s.counts.Promoted++
		}
	}
	for _, m := range s.oracle.members {
		old := s.nodes[m.ID-1]
		if !slices.ContainsFunc(now, func(b state.Member) bool { return b.ID == m.ID }) {
			old.removedAt = n.index()
			s.after(s.around(s.Outage), old.leave) // it connects to some other member, and is told
		}
	}
	s.oracle.configure(n.index(), now)
}

// join gives a new member its empty storage, and starts it some time later.
func (n *member) join(members []state.Member) {
	n.store = &checkpoint{revision: 1, compact: -1, members: members, conf: &raftpb.ConfState{}}
	n.createLog(wal.Base{})
	n.mach = state.New(state.Config{ClusterID: clusterID, Members: members})
	n.gone = false
	n.s.after(n.s.around(n.s.Outage/4), func() {
		if !n.up {
			n.restart()
		}
	})
}

// forget loses all that the node has, as if its directory were wiped, and lets it begin as if it joined: for a mutant.
func (n *member) forget() {
	if len(n.store.members) == 0 || n.corruption != nil {
		return
	}
	fresh := newMember(n.s, n.id)
	n.disk, n.received = fresh.disk, fresh.received
	n.store = &checkpoint{revision: 1, compact: -1, members: n.s.oracle.members, conf: &raftpb.ConfState{}}
	n.createLog(wal.Base{})
}

// leave ends a member that was removed, a little later. It never comes back.
func (n *member) leave() {
	if n.ending {
		return
	}
	n.ending = true
	n.s.counts.Removed++
	n.passed(Leaving)
	n.s.after(farewell, func() {
		n.s.note("gone", n.id)
		n.kill()
		n.gone = true
	})
}

// welcome tells whether a node takes a message of another, as its transport would. One that was removed hears of that,
// and for a while is still heard. Of one that it does not know it asks those that it knows: it may be behind.
func (n *member) welcome(from uint64) bool {
	if _, removed := slices.BinarySearch(n.mach.RemovedMembers(), from); removed {
		early := !n.s.nodes[from-1].ending
		n.s.nodes[from-1].leave()
		return early
	}
	members := n.mach.Members()
	if n.extra[from] || slices.ContainsFunc(members, func(m state.Member) bool { return m.ID == from }) {
		return true
	}
	mayRespond := func(m state.Member) bool {
		other := n.s.nodes[m.ID-1]
		return other != n && !other.gone && !other.lost
	}
	if !slices.ContainsFunc(members, mayRespond) {
		members = n.s.oracle.members // it has outlived all that it knew, says so, and its operator names the present ones
	}
	if len(members) > 0 {
		other := n.s.nodes[members[n.s.rng.IntN(len(members))].ID-1]
		n.s.net.call(n, other, func() {
			vouches := slices.ContainsFunc(other.mach.Members(), func(m state.Member) bool { return m.ID == from })
			n.s.net.call(other, n, func() {
				if n.extra == nil {
					n.extra = make(map[uint64]bool)
				}
				n.extra[from] = n.extra[from] || vouches
			})
		})
	}
	return false
}

// checkConfiguration compares raft's members with the machine's, which must be the same at every index.
func (n *member) checkConfiguration() {
	if !n.reconfigured {
		return
	}
	at := n.index()
	if st := n.rep.Status(); st.Applied != at || st.Restored > at || at < bootIndex { // raft or the machine is ahead, or it is new
		return
	}
	n.reconfigured = false
	voters, learners := n.rep.Configuration()
	wantVoters, wantLearners := n.mach.Voters()
	if !slices.Equal(voters, wantVoters) || !slices.Equal(learners, wantLearners) {
		n.s.violate("members", "member %d: raft has voters %v and learners %v at index %d, the machine %v and %v",
			n.id, voters, learners, at, wantVoters, wantLearners)
	}
}
