package replica

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
)

// These schedules belong to the arguments in docs/internals/proofs.md, "Departures from etcd's use of raft".

// intercept runs step until the cluster rests, and returns the messages that match instead of delivering them.
func (c *cluster) intercept(match func(*raftpb.Message) bool, step func()) (taken []*raftpb.Message) {
	c.lose = func(m *raftpb.Message) bool {
		if !match(m) {
			return false
		}
		taken = append(taken, m)
		return true
	}
	step()
	c.settle()
	c.lose = nil
	require.NotEmpty(c.t, taken)
	return taken
}

// requireReadSees requires that a read was confirmed, at an index that includes an applied proposal.
func (c *cluster) requireReadSees(m *member, read string, proposal int) {
	c.t.Helper()
	require.Equal(c.t, 1, c.proposals[proposal].handed)
	index, ok := m.readIndex(read)
	require.True(c.t, ok, "read %q is not confirmed", read)
	require.GreaterOrEqual(c.t, index, c.proposals[proposal].index)
}

func TestOnlySyncedCopiesCommit(t *testing.T) {
	c := newCluster(t, 3, Config{})
	leader := c.elect(1)
	before := leader.Status().Commit
	slow := c.at(3)
	leader.holdLog = true
	slow.holdLog = true
	c.propose(leader, 0)
	c.tick(2)
	require.Equal(t, before, leader.Status().Commit, "three members have the entry, and one has synced it")

	c.persist(slow, len(slow.appends))
	c.settle()
	require.Equal(t, before+1, leader.Status().Commit, "the followers are a majority")
	require.Empty(t, leader.commands(), "the leader applies it after its own sync")
}

// Both copies of a batch pass the check on arrival, because the leader has appended neither.
func TestHeldBatchIsAppendedOnce(t *testing.T) {
	c := newCluster(t, 3, Config{})
	leader := c.elect(1)
	batch := c.intercept(byType(raftpb.MsgProp), func() { c.propose(c.at(2), 0) })[0]
	leader.holdLog = true
	c.propose(leader, 0)
	c.work()
	c.deliverOne(batch)
	c.deliverOne(batch)
	require.Len(t, leader.held.messages, 2)

	leader.holdLog = false
	c.tick(2)
	require.Equal(t, []int{2, 1}, leader.commands())
	c.checkFates()
}

func TestFollowersReadAmongTwoVoters(t *testing.T) {
	t.Run("needs no heartbeat", func(t *testing.T) {
		c := newCluster(t, 2, Config{})
		n := c.propose(c.elect(1), 0)
		c.settle()
		c.lose = byType(raftpb.MsgHeartbeat)
		require.NoError(t, c.at(2).Read("r"))
		c.settle()
		c.requireReadSees(c.at(2), "r", n)
	})
	t.Run("waits for a new leader's first commit", func(t *testing.T) {
		c := newCluster(t, 2, Config{})
		old := c.elect(1)
		c.lose = func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp && len(m.GetEntries()) == 0 }
		n := c.propose(old, 0)
		c.settle()
		c.lose = byType(raftpb.MsgAppResp)
		old.TransferLeader(2)
		c.settle()
		require.EqualValues(t, 2, old.Status().Leader)
		require.Less(t, c.at(2).Status().Commit, c.proposals[n].index)

		require.NoError(t, old.Read("r"))
		c.settle()
		require.Empty(t, old.reads)
		c.lose = nil
		c.tick(3)
		c.requireReadSees(old, "r", n)
	})
}

// Member 1 leads two voters and has not applied the promotion of a third, with which the second deposes it. The second's
// request from before that proves nothing for later reads, and a learner's proves nothing at all.
func TestDeposedLeaderOfTwoVotersConfirmsNoLaterRead(t *testing.T) {
	c := newCluster(t, 4, Config{})
	old := c.elect(1)
	learner := c.at(4)
	c.change(old, raftpb.ConfChangeAddLearnerNode, 3)
	c.change(old, raftpb.ConfChangeAddLearnerNode, 4)
	c.tick(3)
	old.holdMach = true
	c.change(old, raftpb.ConfChangeAddNode, 3)
	c.tick(3)
	request := c.intercept(byType(raftpb.MsgReadIndex), func() { require.NoError(t, c.at(2).Read("earlier")) })[0]

	oldSide := []uint64{old.id, learner.id}
	c.lose = func(m *raftpb.Message) bool {
		return slices.Contains(oldSide, m.GetFrom()) != slices.Contains(oldSide, m.GetTo())
	}
	c.at(2).ForgetLeader()
	c.at(3).Campaign()
	n := c.propose(c.at(3), 0)
	c.settle()
	require.Equal(t, 1, c.proposals[n].handed)
	require.Equal(t, Leader, old.Status().Role)
	require.Equal(t, 2, old.voters())

	require.NoError(t, old.Read("later"))
	require.NoError(t, learner.Read("later"))
	c.settle()
	require.NoError(t, old.Step(request))
	c.settle()
	require.Empty(t, old.reads)
	require.Empty(t, learner.reads)

	c.lose = nil
	c.tick(10)
	c.requireReadSees(old, "later", n)
	c.requireReadSees(learner, "later", n)
}

// A response can wait in a peer's queue across a restart, after which the attempts are counted from 1 again.
func TestReadResponseForAnEarlierStartIsIgnored(t *testing.T) {
	c := newCluster(t, 3, Config{})
	leader := c.elect(1)
	f := c.at(2)
	response := c.intercept(byType(raftpb.MsgReadIndexResp), func() { require.NoError(t, f.Read("before")) })[0]
	c.crash(f)
	c.restart(f)
	n := c.propose(leader, 0)
	c.tick(2)

	require.NoError(t, f.Read("after"))
	c.work()
	c.deliverOne(response)
	c.settle()
	c.requireReadSees(f, "after", n)
}

// While a follower's bulk connection stands still, its control connection brings heartbeats of a new leader, which has
// committed another entry at the follower's last index. The appends arrive later, at a new start.
func TestHeartbeatsOvertakeAppends(t *testing.T) {
	c := newCluster(t, 3, Config{})
	f := c.elect(3)
	c.lose = isolate(f.id)
	c.propose(f, 0)
	leader := c.elect(1)
	n := c.propose(leader, 0)
	c.settle()

	bulk := func(m *raftpb.Message) bool { return m.GetTo() == f.id && m.GetType() == raftpb.MsgApp }
	appends := c.intercept(bulk, func() { c.tick(3) })
	require.Equal(t, leader.id, f.Status().Leader)
	require.Empty(t, f.commands())

	c.crash(f)
	c.restart(f)
	c.wire = appends
	c.settle()
	require.Equal(t, []int{n}, f.commands())
	c.checkLogs()
}

// The transport sends a newer checkpoint than the replica named, and reports a transfer that a restart then undoes.
func TestOnlyAnAcknowledgedSnapshotAdvancesAFollower(t *testing.T) {
	s := newSlowSnapshot(t)
	match := func() uint64 { return s.leader.node.Status().Progress[s.follower.id].Match }
	before := match()
	s.deliverLast()
	s.crash(s.follower)
	s.restart(s.follower)
	s.write(10)
	require.Equal(t, before, match())
	require.Len(t, s.sent, 2, "the snapshot is sent again")

	newer := s.leader.Replica.log.snapshot
	require.Greater(t, newer.Index, s.sent[1].GetSnapshot().GetMetadata().GetIndex())
	s.sent[1].Snapshot = newer.proto()
	s.write(3)
	s.deliverLast()
	s.work()
	s.deliver()
	require.Equal(t, newer.Index, match())
	s.work()
	require.Equal(t, newer.Index, s.leader.lastLoad.After)
	s.requireCaughtUp(2)
}

func TestSkippingTermsTakesAnElection(t *testing.T) {
	const raised uint64 = 1000
	c := newCluster(t, 3, Config{})
	m := c.elect(1)
	term := m.Status().Term
	m.SkipToTerm(term - 1)
	c.at(2).SkipToTerm(raised)
	c.settle()
	require.Equal(t, term, m.Status().Term, "only a leader skips, and only forward")

	votes := c.intercept(byType(raftpb.MsgVoteResp), func() { m.SkipToTerm(raised) })
	require.NotEqual(t, Leader, m.Status().Role)
	c.wire = votes
	c.settle()
	require.Equal(t, Leader, m.Status().Role)
	for _, each := range c.members {
		require.Equal(t, raised+1, each.hs.GetTerm())
	}
}
