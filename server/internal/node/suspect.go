package node

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

// failureDetector notices the loss of the leader's process in milliseconds instead of an election timeout, from a
// connection that breaks and does not come back. The loop owns it.
//
// A false alarm is harmless. A member that forgets its leader only becomes willing to vote; it campaigns through
// PreVote, which disturbs no member unless a quorum has lost the leader too (raft's ForgetLeader), and it follows
// again at the leader's next message.
type failureDetector struct {
	leader uint64   // suspected; 0 for none
	ticks  int      // of suspicionTick since the connection broke
	before []uint64 // the voters that campaign before this member
	voters int
	alive  func(id uint64) bool
}

const (
	// suspicionTick is how often the loop looks at the clock while a leader is
	// suspected, if its own tick is longer.
	suspicionTick = 10 * time.Millisecond
	// forgetTicks after a connection broke, and has not come back, its leader
	// is forgotten: a restart of the stream alone takes less.
	forgetTicks = 1
	// campaignTicks is the distance between the campaigns of the members, so
	// that they do not split the vote.
	campaignTicks = 3
)

// broken notes that the connection to a member broke.
func (s *failureDetector) broken(r *replica.Replica, id uint64) {
	if st := r.Status(); st.Leader == id && st.Role == replica.Follower {
		s.leader, s.ticks = id, 0
	}
}

// campaignTick is when this member campaigns: the first of those who are left at
// once, and each of the others somewhat later.
func (s *failureDetector) campaignTick() int {
	place := len(s.before)
	if slices.Contains(s.before, s.leader) {
		place--
	}
	return forgetTicks + place*campaignTicks + 1
}

// outranks reports whether this member need not wait for its turn, given the messages
// that it sends: it refuses the only other voter that is left, as it does one that
// lacks the last entries because of lazy replication. Among more voters two might do so at once,
// and split the vote.
func (s *failureDetector) outranks(sent []*raftpb.Message) bool {
	return s.any() && s.ticks >= forgetTicks && s.voters == 3 && slices.ContainsFunc(sent, func(m *raftpb.Message) bool {
		return m.GetType() == raftpb.MsgPreVoteResp && m.GetReject()
	})
}

func (s *failureDetector) campaign(r *replica.Replica) {
	r.Campaign()
	s.leader = 0
}

// any reports whether a leader is suspected.
func (s *failureDetector) any() bool { return s.leader != 0 }

// tick is called when the loop looks at the clock.
func (s *failureDetector) tick(r *replica.Replica) {
	if s.leader == 0 {
		return
	}
	s.ticks++
	switch leader := r.Status().Leader; {
	case s.ticks == forgetTicks && leader == s.leader && !s.alive(s.leader):
		r.ForgetLeader()
	case leader != 0 || s.ticks > s.campaignTick():
		s.leader = 0
	case s.ticks == s.campaignTick():
		s.campaign(r)
	}
}
