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
	term   uint64   // in which it led
	ticks  int      // of suspicionTick since the connection broke
	before []uint64 // the voters that campaign before this member
	voters int
}

const (
	// suspicionTick is the failure detector's tick, unless raft's is shorter.
	suspicionTick = 10 * time.Millisecond
	// forgetTicks after a connection broke, and has not come back, its leader
	// is forgotten: a restart of the stream alone takes less.
	forgetTicks = 1
	// campaignTicks is the distance between the campaigns of the members, so
	// that they do not split the vote.
	campaignTicks = 3
)

// connectionBroke starts the failure detector if the member is the leader.
func (l *loop) connectionBroke(id uint64) {
	if st := l.r.Status(); st.Leader == id && st.Role == replica.Follower {
		l.suspect.leader = id
		l.suspect.term = st.Term
		l.suspect.ticks = 0
		l.suspectTimer.start(min(l.tick, suspicionTick))
	}
}

// endInLaterTerm ends the suspicion once another member's election has raised the term. That election takes two syncs, which
// may last beyond this member's turn, and a further campaign would depose its winner.
func (s *failureDetector) endInLaterTerm(term uint64) {
	if term > s.term {
		s.leader = 0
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
	return s.leader != 0 && s.ticks >= forgetTicks && s.voters == 3 && slices.ContainsFunc(sent, func(m *raftpb.Message) bool {
		return m.GetType() == raftpb.MsgPreVoteResp && m.GetReject()
	})
}

func (s *failureDetector) campaign(r *replica.Replica) {
	r.Campaign()
	s.leader = 0
}

func (l *loop) onSuspicionTick(r *replica.Replica) {
	s := &l.suspect
	if s.leader == 0 {
		return
	}
	l.suspectTimer.start(min(l.tick, suspicionTick))
	s.ticks++
	switch leader := r.Status().Leader; {
	case s.ticks == forgetTicks && leader == s.leader && !l.cfg.connected(s.leader):
		r.ForgetLeader()
	case leader != 0 || s.ticks > s.campaignTick():
		s.leader = 0
	case s.ticks == s.campaignTick():
		s.campaign(r)
	}
}
