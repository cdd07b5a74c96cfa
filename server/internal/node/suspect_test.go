package node

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
)

// TestWhoCampaignsFirst: whoever has led, one of the others campaigns at once, and no two at the same time.
func TestWhoCampaignsFirst(t *testing.T) {
	members := []uint64{10, 20, 30, 40, 50}
	for _, leader := range members {
		var ticks []int
		for i, id := range members {
			if id != leader {
				s := failureDetector{leader: leader, before: members[:i]}
				ticks = append(ticks, s.campaignTick())
			}
		}
		require.Equal(t, []int{2, 5, 8, 11}, ticks, leader)
	}
}

func TestWhoCampaignsOutOfTurn(t *testing.T) {
	answer := func(reject bool) []*raftpb.Message {
		return []*raftpb.Message{{Type: raftpb.MsgPreVoteResp.Enum(), Reject: &reject}}
	}
	second := failureDetector{leader: 10, ticks: forgetTicks, voters: 3}
	require.True(t, second.outranks(answer(true)))
	require.False(t, second.outranks(answer(false)), "the other one wins")
	for why, s := range map[string]failureDetector{
		"the leader is well":       {ticks: forgetTicks, voters: 3},
		"it may still come back":   {leader: 10, voters: 3},
		"others might do the same": {leader: 10, ticks: forgetTicks, voters: 5},
	} {
		require.False(t, s.outranks(answer(true)), why)
	}
}
