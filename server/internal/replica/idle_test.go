package replica

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
)

// idleCluster has three members, of which the first leads and has just sent its heartbeats.
func idleCluster(t *testing.T) (c *cluster, leader, follower *member) {
	c = newCluster(t, 3, Config{HeartbeatTicks: 3})
	leader = c.elect(1)
	c.tick(3)
	return c, leader, c.at(2)
}

func TestIdleTicks(t *testing.T) {
	c, leader, follower := idleCluster(t)
	heartbeats := c.record(raftpb.MsgHeartbeat)
	for _, want := range []int{2, 1, 0} {
		require.Equal(t, want, leader.IdleTicks())
		require.Equal(t, want+1, follower.IdleTicks())
		require.Empty(t, *heartbeats)
		c.tick(1)
	}
	require.Len(t, *heartbeats, 2)

	c.crash(leader)
	c.tick(3)
	require.Zero(t, follower.IdleTicks(), "the heartbeat is overdue")
	term := follower.Status().Term
	require.NoError(t, follower.Step(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(3)), To: &follower.id, Term: new(term - 1)}))
	c.settle()
	require.Zero(t, follower.IdleTicks(), "raft ignores the heartbeat of an earlier term")
}

// Each case leaves work unfinished, because all messages are lost.
func TestWorkEndsIdleTicks(t *testing.T) {
	for name, start := range map[string]func(c *cluster, leader, follower *member) *member{
		"a follower's proposal": func(c *cluster, _, follower *member) *member {
			c.propose(follower, 0)
			return follower
		},
		"a follower's read": func(c *cluster, _, follower *member) *member {
			require.NoError(c.t, follower.Read("read"))
			return follower
		},
		"a follower's change of members": func(c *cluster, _, follower *member) *member {
			c.change(follower, raftpb.ConfChangeAddLearnerNode, 4)
			return follower
		},
		"an entry that is not committed": func(c *cluster, leader, _ *member) *member {
			c.propose(leader, 0)
			return leader
		},
		"a transfer": func(_ *cluster, leader, follower *member) *member {
			leader.TransferLeader(follower.id)
			return leader
		},
		"a forgotten leader": func(_ *cluster, _, follower *member) *member {
			follower.ForgetLeader()
			return follower
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, leader, follower := idleCluster(t)
			c.lose = func(*raftpb.Message) bool { return true }
			m := start(c, leader, follower)
			c.settle()
			require.Zero(t, m.IdleTicks())
		})
	}
}
