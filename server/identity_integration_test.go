//go:build integration

package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestForcedClusterGrowsAgainWithUnchangedSettings(t *testing.T) {
	t.Parallel()
	c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
		c.Membership.WaitForAllFounders, c.Membership.LooseReconfigCheck = true, true
	}))
	putOn(t, c.Member(0), "kept")
	killAndEmpty(t, c, 1, 2)
	force(t, c, 0)
	ctx, admin := testContext(t), dial(t, c.Endpoints()[0])
	for _, i := range []int{1, 2} {
		_, err := admin.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: c.Config(i).ListenPeerURLs})
		require.NoError(t, err)
		c.Restart(i)
		_, err = c.Member(i).Client().GetOne(ctx, "kept")
		require.NoError(t, err)
	}
}

func TestFoundersWait(t *testing.T) {
	t.Parallel()
	for name, all := range map[string]bool{"for all, on request": true, "for one that is loading": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.Membership.WaitForAllFounders = all }))
			putOn(t, c.Member(0), "k")
			putOn(t, c.Member(0), "k") // its WAL now records that the first is committed
			c.Kill(0)
			killAndEmpty(t, c, 1, 2)
			release := func() {}
			if !all { // a member listens before it loads its data
				l, err := memnet.ListenAt(c.Config(0).ListenPeerURLs[0])
				require.NoError(t, err)
				release = func() { c.Config(0).Sockets.Peer = l }
			}
			waiting := expectLog(t, c, 1, "waiting for the other founders")
			start(t, c, 1, 2)
			waiting()
			require.False(t, c.Member(1).HasLeader())
			release()
			start(t, c, 0)
			requireRefusedAsEmpty(t, c, 1)
			requireRefusedAsEmpty(t, c, 2)
		})
	}
}
