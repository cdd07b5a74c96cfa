package replica

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
)

// busyCluster has member 1 for a leader that is busy. Members with smaller ids answer first.
func busyCluster(t *testing.T, n int) (*cluster, *member) {
	c := newCluster(t, n, Config{BusyAppends: 3})
	leader := c.elect(1)
	for range 2 {
		c.commit(leader, 3)
		c.tick(1)
	}
	return c, leader
}

// commit proposes n commands, each when the one before was applied, with no time passing.
func (c *cluster) commit(m *member, n int) {
	c.t.Helper()
	for range n {
		p := c.propose(m, 10)
		c.settle()
		require.Equal(c.t, 1, c.proposals[p].handed)
	}
}

func TestBusyLeaderReplicatesLazily(t *testing.T) {
	for _, want := range [][]int{{10, 10}, {10, 10, 1}, {10, 10, 10, 1}, {10, 10, 10, 1, 1}} {
		c, leader := busyCluster(t, len(want))
		for _, m := range c.members {
			m.syncs = 0
		}
		c.commit(leader, 10)
		require.True(t, leader.Deferred())
		leader.Flush()
		c.settle()
		require.False(t, leader.Deferred())
		for i, m := range c.members {
			require.Equal(t, want[i], m.syncs, "member %d of %d", m.id, len(want))
			require.Equal(t, leader.commands(), m.commands())
		}
	}
}

func TestLazyFollowerTakesOver(t *testing.T) {
	c, leader := busyCluster(t, 3)
	c.lose = isolate(2)
	p := c.propose(leader, 10)
	c.settle()
	require.Zero(t, c.proposals[p].handed, "only the leader has it")
	leader.Flush()
	c.settle()
	require.Equal(t, 1, c.proposals[p].handed)
	c.commit(leader, 5)
}

func TestWhatEndsTheSparing(t *testing.T) {
	for name, event := range map[string]func(c *cluster){
		"a read":       func(c *cluster) { require.NoError(c.t, c.at(3).Read("read")) },
		"a watch":      func(c *cluster) { c.at(3).SetWatched(true); c.at(1).Flush() },
		"little to do": func(c *cluster) { c.tick(2) },
		"a hand-over":  func(c *cluster) { c.at(1).TransferLeader(3) },
		"a removal":    func(c *cluster) { c.change(c.at(1), raftpb.ConfChangeRemoveNode, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			c, first := busyCluster(t, 3)
			c.commit(first, 3)
			require.NotEqual(t, first.commands(), c.at(3).commands())
			event(c)
			c.settle()
			c.commit(first, 3)
			require.Equal(t, first.commands(), c.at(3).commands())
		})
	}
}

// A client that goes round the members waits for no flush, and each write costs the syncs of a quorum.
func TestProposerStandsInForTheQuorum(t *testing.T) {
	for _, n := range []int{3, 5} {
		c, _ := busyCluster(t, n)
		for i := range 4 * n {
			for _, m := range c.members {
				m.syncs = 0
			}
			c.commit(c.members[i%n], 1)
			syncs := 0
			for _, m := range c.members {
				syncs += m.syncs
			}
			require.Equal(t, n/2+1, syncs, "write %d with %d members", i, n)
		}
	}
}

func TestNobodyElseWaitsForASlowProposer(t *testing.T) {
	c, leader := busyCluster(t, 3)
	c.lose = func(m *raftpb.Message) bool { return m.GetTo() == 3 }
	require.Zero(t, c.burst(c.at(3), 1))
	require.Equal(t, 2, c.burst(leader, 1))
}

func TestDeferredBytesAreBounded(t *testing.T) {
	c, leader := busyCluster(t, 3)
	for _, lag := range []int{1, 0} {
		c.propose(leader, maxDeferredBytes/2)
		c.settle()
		require.Len(t, c.at(3).log, len(leader.log)-lag)
	}
}

func TestNeededFollowerAppliesInBatches(t *testing.T) {
	c, leader := busyCluster(t, 3)
	most := 0
	for range 3 * commitNotifyBatch {
		c.commit(leader, 1)
		most = max(most, len(leader.commands())-len(c.at(2).commands()))
	}
	require.Equal(t, commitNotifyBatch, most)
}

func TestLoadOutlastsTwoEmptyTicks(t *testing.T) {
	c, leader := busyCluster(t, 3)
	c.commit(leader, 100)
	c.tick(3)
	require.True(t, leader.lazy.busy())
	c.tick(1)
	require.False(t, leader.lazy.busy())
}

// A follower that catches up may get a change of members long after the leader has appended it.
func TestChangeOfMembersComesWithTheCommitIndex(t *testing.T) {
	for typ, want := range map[raftpb.EntryType]uint64{raftpb.EntryNormal: 10, raftpb.EntryConfChange: 12} {
		p := lazyReplication{needed: 1, followers: []*follower{{id: 2, told: 10}}}
		sent := p.filter([]*raftpb.Message{{
			Type: raftpb.MsgApp.Enum(), To: new(uint64(2)), Index: new(uint64(12)), Commit: new(uint64(12)),
			Entries: []*raftpb.Entry{{Type: &typ}},
		}})
		require.Equal(t, want, sent[0].GetCommit(), typ)
	}
}
