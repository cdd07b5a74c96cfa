package sim

import (
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

// Rare is a state that few runs reach, and in which a kind of bug would show. A long run must reach each.
type Rare int

// The rare states, which rareNames describes.
const (
	CandidateLostTerm Rare = iota
	CandidateLostEntries
	CampaignRepeated
	FollowerLostTerm
	LeaderLostEntries
	LeaderLostCommitted
	CommitLost
	ChangeCommitLost
	VoteOutlivedStart
	ElectedBehindChange
	InstallInterrupted
	AllDown
	PowerCutWhileDown
	RestartedAfterRemoval
	LeaderRemovedItself
	Stranded
	ReadOfOneVoter
	ReadOfLoneLearner
	ReadOfTwoVoters
	ReadUnderOldLeader
	GrewToTwo
	GrewToThree
	GrewToFour
	GrewToFive
	ShrankToOne
	ShrankToTwo
	ShrankToThree
	ShrankToFour
	AllSizes
	ExpiryTimedOut
	ExpiryRefused
	ExpiryMetReusedID
	CompactedDuringScan
	SnapshotPassedWatchers
	WatchResumedAhead
	rareStates
)

var rareNames = [rareStates]string{
	CandidateLostTerm:     "a candidate loses its unsynced term",
	CandidateLostEntries:  "a candidate loses unsynced entries",
	CampaignRepeated:      "a member campaigns for one term in two starts",
	FollowerLostTerm:      "a follower loses its unsynced term",
	LeaderLostEntries:     "a leader loses unsynced entries",
	LeaderLostCommitted:   "a leader loses entries that it has committed",
	CommitLost:            "a member loses the commit of applied entries",
	ChangeCommitLost:      "a member loses the commit of a membership change",
	VoteOutlivedStart:     "a vote reaches a later start of its candidate",
	ElectedBehindChange:   "a leader is elected in an outdated configuration",
	InstallInterrupted:    "a crash separates a snapshot from the WAL's reset",
	AllDown:               "all of several members are down",
	PowerCutWhileDown:     "a power cut meets the unsynced write of a crashed process",
	RestartedAfterRemoval: "a member restarts from a checkpoint before an acknowledged removal",
	LeaderRemovedItself:   "a leader applies its own removal",
	Stranded:              "an unacknowledged removal leaves no quorum",
	ReadOfOneVoter:        "a single voter serves a read",
	ReadOfLoneLearner:     "a single voter's learner serves a read",
	ReadOfTwoVoters:       "the follower of two voters serves a read",
	ReadUnderOldLeader:    "a voter reads through a leader whose successor has committed",
	GrewToTwo:             "one voter becomes two",
	GrewToThree:           "two voters become three",
	GrewToFour:            "three voters become four",
	GrewToFive:            "four voters become five",
	ShrankToOne:           "two voters become one",
	ShrankToTwo:           "three voters become two",
	ShrankToThree:         "four voters become three",
	ShrankToFour:          "five voters become four",
	AllSizes:              "a run has each size from one to five voters",

	ExpiryTimedOut:         "an expiry times out within its term",
	ExpiryRefused:          "an expiry is refused within its term",
	ExpiryMetReusedID:      "an expiry meets a later lease with the same id",
	CompactedDuringScan:    "a compaction reaches the checkpoint during a stream's read",
	SnapshotPassedWatchers: "a snapshot leaves watchers behind the history in memory",
	WatchResumedAhead:      "a watcher resumes on a member that lacks its last event",
}

// String describes the state.
func (r Rare) String() string { return rareNames[r] }

func (s *sim) countIf(reached bool, r Rare) {
	if reached {
		s.counts.Reached[r]++
	}
}

// countLosses compares the last status of a member's previous process with what it has recovered.
func (n *member) countLosses(was replica.Status) {
	s, l := n.s, &n.ledger
	lostTerm, lostEntries := was.Term > max(l.term, l.last.term), was.LastIndex > l.last.index
	switch was.Role {
	case replica.Candidate:
		s.countIf(lostTerm, CandidateLostTerm)
		s.countIf(lostEntries, CandidateLostEntries)
	case replica.Follower:
		s.countIf(lostTerm, FollowerLostTerm)
	case replica.Leader:
		s.countIf(lostEntries, LeaderLostEntries)
		s.countIf(was.Commit > l.last.index, LeaderLostCommitted)
	}
	s.countIf(was.Applied > n.storedCommit(), CommitLost)
	s.countIf(s.oracle.configurationAt(was.Commit).index > n.storedCommit(), ChangeCommitLost)
	s.countIf(slices.ContainsFunc(s.nodes, func(o *member) bool { return o.removalAcked && o.removedAt > n.store.index }), RestartedAfterRemoval)
}

// countRead counts a linearizable read in a cluster too small to need a round of heartbeats.
func (n *member) countRead() {
	voters := n.s.oracle.configuration().voters
	votes := slices.Contains(voters, n)
	n.s.countIf(len(voters) == 1 && votes, ReadOfOneVoter)
	n.s.countIf(len(voters) == 1 && !votes && n.removedAt == 0, ReadOfLoneLearner)
	n.s.countIf(len(voters) == 2 && votes && !n.leads(), ReadOfTwoVoters)
}

// countOldLeader counts a read that begins on a voter which still reaches its leader, although a later one has committed.
func (n *member) countOldLeader() {
	s := n.s
	latest := s.leader()
	if n.lead == 0 || n.leads() || latest == nil || latest.term <= n.term || !latest.promoted() {
		return
	}
	old := s.nodes[n.lead-1]
	follows := old.leads() && old.term == n.term && s.net.open(n.id, old.id) && s.net.open(old.id, n.id)
	s.countIf(follows && slices.Contains(s.oracle.configuration().voters, n), ReadUnderOldLeader)
}

// countSizes counts how the number of voters has changed in the run.
func (s *sim) countSizes() {
	var sizes []int
	for _, c := range s.oracle.configurations {
		sizes = append(sizes, min(len(c.voters), mostVoters))
	}
	for i, size := range sizes[1:] {
		s.countIf(size == sizes[i]+1, GrewToTwo+Rare(size-2))
		s.countIf(size == sizes[i]-1, ShrankToOne+Rare(size-1))
	}
	slices.Sort(sizes)
	s.countIf(len(slices.Compact(sizes)) == mostVoters, AllSizes)
}
