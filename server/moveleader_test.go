package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMoveLeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		leader := c.Leader()
		to := c.Member((leader + 1) % 3).ID()
		_, err := dial(t, c.Endpoints()[(leader+2)%3]).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: to})
		requireWire(t, rpctypes.ErrGRPCNotLeader, err)
		_, err = dial(t, c.Endpoints()[leader]).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: 77})
		requireWire(t, rpctypes.ErrGRPCBadLeaderTransferee, err)
		r, err := dial(t, c.Endpoints()[leader]).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: to})
		require.NoError(t, err)
		require.Nil(t, r.Header, "as etcd's")
		require.NoError(t, c.Client().MoveLeader(ctx, c.Member(leader).ID()), "the client finds the leader")
		catchUp(t, c) // Leader asks member 0, which the transfer may not have needed
		require.Equal(t, leader, c.Leader())
	})
}

// catchUp returns when each running member knows the leader and has applied all that is committed.
func catchUp(t *testing.T, c *servertest.Cluster) {
	t.Helper()
	for i := range c.Endpoints() {
		if m := c.Member(i); m != nil {
			_, err := m.Client().Get(testContext(t), "any")
			require.NoError(t, err)
		}
	}
}
