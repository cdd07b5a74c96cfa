package replica

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
)

// record returns the messages of a type that are delivered from now on.
func (c *cluster) record(typ raftpb.MessageType) *[]*raftpb.Message {
	var seen []*raftpb.Message
	c.lose = func(m *raftpb.Message) bool {
		if m.GetType() == typ {
			seen = append(seen, m)
		}
		return false
	}
	return &seen
}

// settleUntilSync is settle while the member's disk stalls at its next sync.
func (c *cluster) settleUntilSync(m *member) {
	m.holdLog = true
	c.settle()
	for len(m.appends) > 0 && !m.appends[0].Sync {
		c.persist(m, 1)
		c.settle()
	}
}

// resumeLog completes the appends that holdLog has kept waiting.
func (c *cluster) resumeLog(m *member) {
	m.holdLog = false
	c.persist(m, len(m.appends))
	c.settle()
}

func TestVoteRequestsWaitForTheSync(t *testing.T) {
	for name, tc := range map[string]struct {
		candidate uint64
		campaign  func(c *cluster)
	}{
		"lost leader": {2, func(c *cluster) {
			c.at(3).ForgetLeader()
			c.at(2).Campaign()
		}},
		"transfer":    {2, func(c *cluster) { c.at(1).TransferLeader(2) }},
		"raised term": {1, func(c *cluster) { c.at(1).SkipToTerm(10) }},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, Config{})
			term := c.elect(1).Status().Term
			requests := c.record(raftpb.MsgVote)
			candidate := c.at(tc.candidate)
			tc.campaign(c)
			c.settleUntilSync(candidate)
			require.Greater(t, candidate.Status().Term, term)
			require.Empty(t, *requests)

			c.resumeLog(candidate)
			require.Len(t, *requests, 2)
			require.Equal(t, Leader, candidate.Status().Role)
		})
	}
}

// The winner may have replaced the log that the request speaks of.
func TestNoVoteRequestAfterALostElection(t *testing.T) {
	c := newCluster(t, 3, Config{})
	slow := c.at(3)
	slow.holdLog = true
	slow.Campaign()
	c.settle()
	term := slow.Status().Term
	require.Equal(t, term, c.elect(1).Status().Term)

	requests := c.record(raftpb.MsgVote)
	c.resumeLog(slow)
	require.Empty(t, *requests)
}

// A member that led one term in two starts would write different entries with the same index and term.
//
// Guarantee of docs/guarantees.md: Order of writes.
func TestNoTermIsLedInTwoStarts(t *testing.T) {
	c := newCluster(t, 3, Config{})
	first, second := c.elect(1), c.at(2)
	second.holdLog = true
	c.lose = func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp && m.GetTo() == 3 }
	first.TransferLeader(second.id)
	c.work()
	c.deliver()
	c.propose(second, 0)
	c.settle()

	c.restart(second)
	second.holdLog = false
	c.lose = isolate(first.id)
	c.elect(second.id)
	write := c.propose(second, 0)
	c.settle()
	c.lose = nil
	c.tick(30)
	require.Equal(t, []int{write}, first.commands())
	c.checkLogs()
}

// A vote that was given for an entry in the candidate's memory must not elect its next start, which lacks the entry.
//
// Guarantee of docs/guarantees.md: Durability.
func TestLateVoteDoesNotElectAShorterLog(t *testing.T) {
	c := newCluster(t, 5, Config{})
	leader, candidate := c.elect(1), c.at(2)
	candidate.holdLog = true
	c.lose = isolate(5)
	write := c.propose(leader, 0)
	c.settle()
	require.Equal(t, []int{write}, leader.commands())

	// Member 3 has the write, and its responses arrive again after the candidate's restart.
	var late []*raftpb.Message
	c.crash(leader)
	c.lose = func(m *raftpb.Message) bool {
		if m.GetFrom() == 3 {
			late = append(late, m)
		}
		return m.GetType() == raftpb.MsgVoteResp
	}
	for _, m := range c.members[1:] {
		m.ForgetLeader()
	}
	candidate.Campaign()
	c.settle()

	c.restart(candidate)
	candidate.holdLog = false
	c.lose = isolate(3, 4)
	candidate.Campaign()
	c.settle()
	require.NotEmpty(t, late)
	for _, m := range late {
		require.NoError(t, candidate.Step(m))
		c.settle()
	}
	require.NotEqual(t, Leader, candidate.Status().Role)

	c.lose = nil
	c.tick(100)
	require.Equal(t, []int{write}, candidate.commands())
}

// longCommands is a Config.NeedsDurableCommit.
func longCommands(command []byte) bool { return len(command) >= 100 }

// commitWithStalledDisk commits what propose proposes. The member stores the entries, and stalls before it stores the commit.
func (c *cluster) commitWithStalledDisk(m *member, propose func()) {
	c.lose = byType(raftpb.MsgAppResp)
	propose()
	c.settle()
	c.lose = nil
	m.holdLog = true
	c.tick(2)
	require.Equal(c.t, m.Status().LastIndex, m.Status().Commit)
}

func TestApplyWaitsForADurableCommit(t *testing.T) {
	for name, tc := range map[string]struct {
		propose func(c *cluster)
		waits   bool
	}{
		"change of members": {func(c *cluster) { c.change(c.at(1), remove, 3) }, true},
		"named command":     {func(c *cluster) { c.propose(c.at(1), 100) }, true},
		"other command":     {func(c *cluster) { c.propose(c.at(1), 0) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			for _, id := range []uint64{1, 2} {
				c := newCluster(t, 3, Config{NeedsDurableCommit: longCommands})
				c.elect(1)
				m := c.at(id)
				c.commitWithStalledDisk(m, func() { tc.propose(c) })
				c.settleUntilSync(m)
				require.Equal(t, tc.waits, len(m.commands()) == 0)

				c.resumeLog(m)
				require.Len(t, m.commands(), 1)
				require.Equal(t, m.Status().Commit, m.hs.GetCommit())
			}
		})
	}
}

// The owner must get all earlier entries before the instruction to install a checkpoint.
func TestCheckpointDoesNotOvertakeAWaitingApply(t *testing.T) {
	c := newCluster(t, 3, Config{NeedsDurableCommit: longCommands})
	leader, m := c.elect(1), c.at(2)
	c.commitWithStalledDisk(m, func() { c.propose(leader, 100) })
	c.lose = isolate(m.id)
	c.propose(leader, 0)
	c.settle()
	leader.checkpoint()
	snapshot := &raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: new(leader.id), To: new(m.id), Term: new(leader.Status().Term), Snapshot: leader.base.proto(),
	}
	require.ErrorIs(t, m.Step(snapshot), ErrRefused)

	c.resumeLog(m)
	require.NoError(t, m.Step(snapshot))
	c.settle()
	require.Equal(t, leader.base.Index, m.Status().Applied)
}
