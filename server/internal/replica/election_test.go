package replica

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
)

func (c *cluster) hasLeader() bool {
	for _, m := range c.members {
		if m.Replica != nil && m.Status().Role == Leader {
			return true
		}
	}
	return false
}

// Syncs take longer than any election timeout, on all members or on the only one whose vote can decide.
func TestElectionWithSlowDisks(t *testing.T) {
	const syncTicks = 25
	for name, slow := range map[string][]uint64{"all": {2, 3}, "the voter's": {3}} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, Config{ElectionBackoff: 16})
			leader := c.elect(1)
			c.lose = isolate(3) // so that 3 cannot win
			c.propose(leader, 10)
			c.settle()
			c.crash(leader)
			c.lose = nil
			waited := make(map[uint64]int)
			for tick := 0; !c.hasLeader(); tick++ {
				require.Less(t, tick, 8*syncTicks, "no leader")
				for _, id := range slow {
					m := c.at(id)
					m.holdLog = true
					if len(m.appends) > 0 {
						if waited[id]++; !m.appends[0].Sync || waited[id] >= syncTicks {
							waited[id] = 0
							c.persist(m, 1)
						}
					}
				}
				c.tick(1)
			}
		})
	}
}

// Two members whose pre-votes cross on the wire do not split the vote.
func TestSimultaneousCampaigns(t *testing.T) {
	c := newCluster(t, 3, Config{})
	term := c.elect(1).Status().Term
	c.crash(c.at(1))
	c.at(2).Campaign()
	c.at(3).Campaign()
	c.settle()
	require.Equal(t, Leader, c.at(2).Status().Role)
	require.Equal(t, term+1, c.at(2).Status().Term)
}

// A member that sends pre-votes and hears nothing holds up the others for one round only.
func TestDeafCandidateDoesNotBlockElections(t *testing.T) {
	c := newCluster(t, 3, Config{})
	c.lose = func(m *raftpb.Message) bool { return m.GetTo() == 1 }
	for tick := 0; !c.hasLeader(); tick++ {
		require.Less(t, tick, 100, "no leader")
		c.at(1).Campaign()
		c.tick(1)
	}
}

// Raft clears its own record of activity at every check of the quorum.
func TestPeersAreActiveAtEveryTick(t *testing.T) {
	c := newCluster(t, 3, Config{})
	leader := c.elect(1)
	c.crash(c.at(3))
	c.tick(11)
	for range 20 {
		leader.Tick()
		peers := leader.Status().Peers
		require.True(t, peers[0].RecentActive)
		require.False(t, peers[1].RecentActive)
		c.settle()
	}
}

type caller struct{ gone bool }

func (c *caller) Abandoned() bool { return c.gone }

// A proposal that is cancelled while it waits for a leader, or for another attempt, is never applied.
func TestAbandonedProposalsAreDropped(t *testing.T) {
	c := newCluster(t, 3, Config{})
	m, queued, lost := c.at(2), new(caller), new(caller)
	first, kept := c.proposeAs(m, 10, Proposal{Caller: queued}), c.proposeAs(m, 10, Proposal{Caller: new(caller)})
	c.settle()
	queued.gone = true
	c.elect(1)

	c.lose = byType(raftpb.MsgProp)
	second := c.proposeAs(m, 10, Proposal{Caller: lost})
	c.settle()
	lost.gone, c.lose = true, nil
	c.tick(30)
	require.Equal(t, []int{kept}, m.commands())
	require.Equal(t, 1, c.proposals[first].retry)
	require.Equal(t, 1, c.proposals[second].retry)
}
