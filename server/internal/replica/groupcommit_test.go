package replica

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// burst proposes n commands at once, and returns how many commands the member applies without time passing.
func (c *cluster) burst(m *member, n int) int {
	before := len(m.commands())
	for range n {
		c.propose(m, 10)
	}
	c.settle()
	return len(m.commands()) - before
}

func TestBusyLeaderExpectsCallersBack(t *testing.T) {
	c, leader := busyCluster(t, 3)
	require.Equal(t, 64, c.burst(leader, 64))
	require.False(t, leader.DelayingCommit(), "nobody waits")
	leader.syncs = 0
	require.Zero(t, c.burst(leader, 55))
	require.True(t, leader.DelayingCommit())
	require.Equal(t, 56, c.burst(leader, 1))
	require.Equal(t, 1, leader.syncs)

	require.Zero(t, c.burst(leader, 1))
	leader.Tick()
	require.Equal(t, 1, c.burst(leader, 0))
}

func TestNoGroupCommitDelay(t *testing.T) {
	for name, before := range map[string]func(c *cluster){
		"few":                     func(c *cluster) { c.burst(c.at(1), groupMin-1) },
		"very many":               func(c *cluster) { c.burst(c.at(1), groupMax+1) },
		"with little to do":       func(c *cluster) { c.tick(4); c.burst(c.at(1), 64) },
		"beside followers' calls": func(c *cluster) { c.commit(c.at(3), 1); c.burst(c.at(1), 64) },
	} {
		t.Run(name, func(t *testing.T) {
			c, leader := busyCluster(t, 3)
			before(c)
			require.Equal(t, 1, c.burst(leader, 1))
		})
	}
}

// Bursts whose callers never come back delay fewer and fewer others.
func TestWaitsInVainBecomeRare(t *testing.T) {
	c, leader := busyCluster(t, 3)
	waits := 0
	for range 100 {
		require.Equal(t, groupMin, c.burst(leader, groupMin))
		if c.burst(leader, 1) == 0 {
			waits++
			leader.EndCommitDelay()
			require.Equal(t, 1, c.burst(leader, 0))
		}
	}
	require.Equal(t, 5, waits, "with rests of 0, 4, 20, 84 and 256 commits")
}

func TestDeferrableProposal(t *testing.T) {
	for name, event := range map[string]func(c *cluster){
		"another one":  func(c *cluster) { c.propose(c.at(1), 10) },
		"a follower's": func(c *cluster) { c.propose(c.at(2), 10) },
		"a flush":      func(c *cluster) { c.at(1).Flush() },
		"a tick":       func(c *cluster) { c.at(1).Tick() },
	} {
		t.Run(name, func(t *testing.T) {
			c, leader := busyCluster(t, 3)
			leader.syncs = 0
			p := c.proposeAs(leader, 10, Proposal{Deferrable: true})
			c.settle()
			require.Zero(t, leader.syncs)
			require.True(t, leader.Deferred())
			event(c)
			c.settle()
			require.Equal(t, 1, c.proposals[p].handed)
			require.Equal(t, 1, leader.syncs)
		})
	}
	c, leader := busyCluster(t, 3)
	c.tick(4)
	c.proposeAs(leader, 10, Proposal{Deferrable: true})
	require.Equal(t, 1, c.burst(leader, 0), "a leader with little to do keeps nothing")
}

// However many of a follower's proposals the leader keeps, the one that they wait for gets through.
func TestDeferrableProposalsOfAFollower(t *testing.T) {
	for name, event := range map[string]func(c *cluster){
		"its own":      func(c *cluster) { c.propose(c.at(3), 10) },
		"the leader's": func(c *cluster) { c.propose(c.at(1), 10) },
		"a flush":      func(c *cluster) { c.at(1).Flush() },
	} {
		t.Run(name, func(t *testing.T) {
			c, leader := busyCluster(t, 3)
			leader.syncs = 0
			var kept []int
			for range DefaultMaxBatchesInFlight {
				kept = append(kept, c.proposeAs(c.at(3), 10, Proposal{Deferrable: true}))
				c.settle()
			}
			require.Zero(t, leader.syncs)
			require.True(t, leader.Deferred())
			event(c)
			c.settle()
			for _, p := range kept {
				require.Equal(t, 1, c.proposals[p].handed)
			}
			require.Equal(t, 1, leader.syncs)
		})
	}
}
