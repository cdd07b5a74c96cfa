package server_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// shipped are the settings of the shipped manifests, without the wait for healthy members.
var shipped = servertest.WithConfig(func(c *server.Config) {
	c.Membership.WaitForAllFounders = true
	c.Membership.LooseReconfigCheck = true
})

// removeAndEmpty ends member i, removes it through another member, and empties its directory.
func removeAndEmpty(t *testing.T, c *servertest.Cluster, i, through int) {
	t.Helper()
	id := c.Member(i).ID()
	killAndEmpty(t, c, i)
	_, err := c.Member(through).Client().RemoveMember(testContext(t), id)
	require.NoError(t, err)
	catchUp(t, c) // a follower that still lists the member would tell it that it has run before
}

func addAt(t *testing.T, c *servertest.Cluster, i, through int) {
	t.Helper()
	_, err := dial(t, c.Endpoints()[through]).MemberAdd(testContext(t), &pb.MemberAddRequest{PeerURLs: c.Config(i).ListenPeerURLs, IsLearner: true})
	require.NoError(t, err)
}

// requireJoinsWhenStartedAgain checks that the waiting member i ends, and then joins and has the key "kept".
func requireJoinsWhenStartedAgain(t *testing.T, c *servertest.Cluster, i int) {
	t.Helper()
	requireEnds(t, c.Member(i), server.ErrStartAgain)
	c.Kill(i)
	c.Restart(i)
	r, err := dial(t, c.Endpoints()[i]).Range(testContext(t), &pb.RangeRequest{Key: []byte("kept"), Serializable: true})
	require.NoError(t, err)
	require.Len(t, r.Kvs, 1)
}

// backUp stops the members, and returns a snapshot of the first.
func backUp(t *testing.T, c *servertest.Cluster) string {
	t.Helper()
	for i := range c.Endpoints() {
		c.Stop(i)
	}
	snapshot := filepath.Join(t.TempDir(), "snapshot.db")
	_, err := server.Backup(c.Config(0).DataDir, snapshot)
	require.NoError(t, err)
	return snapshot
}

func TestMemberThatStartsBeforeItIsAddedJoins(t *testing.T) {
	t.Parallel()
	for name, restarted := range map[string]bool{"while it waits": false, "at its next start": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server.VirtualUnlessTagged(t, func(t *testing.T) {
				server.PassRevisionEpoch(t)
				c := servertest.Three(t, shipped)
				putOn(t, c.Member(0), "kept")
				restoreAll(t, c) // the settings no longer yield the cluster's ids
				removeAndEmpty(t, c, 2, 0)
				waiting := expectLog(t, c, 2, "which does not expect this member")
				start(t, c, 2)
				waiting()
				if restarted {
					c.Kill(2)
					addAt(t, c, 2, 0)
					c.Restart(2)
					return
				}
				addAt(t, c, 2, 0)
				requireJoinsWhenStartedAgain(t, c, 2)
			})
		})
	}
}

func TestFoundersWaitForAListedPeerWithOtherData(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		c := servertest.Three(t)
		killAndEmpty(t, c, 0, 1, 2)
		c.Config(0).InitialCluster = "m0=" + c.Config(0).ListenPeerURLs[0]
		c.Restart(0)
		waiting := expectLog(t, c, 1, "member m0 at "+c.Config(0).ListenPeerURLs[0]+" runs cluster")
		start(t, c, 1, 2)
		waiting()
		require.False(t, c.Member(1).HasLeader())
	})
}

func TestFoundersWaitForAnUntrustedPeer(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		old, rebuilt := certtest.New(t), certtest.New(t)
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.PeerTLS = mutual(old, old.Issue("member")) }))
		killAndEmpty(t, c, 1, 2)
		c.Config(1).PeerTLS = mutual(rebuilt, rebuilt.Issue("member"))
		c.Config(2).PeerTLS = c.Config(1).PeerTLS
		waiting := expectLog(t, c, 1, "check the peer certificates: "+c.Config(0).ListenPeerURLs[0])
		start(t, c, 1, 2)
		waiting()
		require.False(t, c.Member(1).HasLeader())
	})
}

func TestRestoreReplacesOnlyASeed(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t, shipped)
		putOn(t, c.Member(0), "kept")
		snapshot := backUp(t, c)
		restore := func(i int) error {
			cfg := c.Config(i)
			_, err := server.Restore(server.RestoreConfig{Snapshot: snapshot, Name: cfg.Name, DataDir: cfg.DataDir, InitialCluster: cfg.InitialCluster})
			return err
		}
		require.ErrorIs(t, restore(0), server.ErrForeignDataDir, "a member's directory")
		killAndEmpty(t, c, 0, 1, 2)
		start(t, c, 2)
		c.Stop(2)
		for i := range 3 {
			require.NoError(t, restore(i))
		}
		require.ErrorIs(t, restore(0), server.ErrForeignDataDir, "a restored directory")
		startTogether(t, c, 0, 1, 2)
		_, err := c.Member(2).Client().GetOne(testContext(t), "kept")
		require.NoError(t, err)
	})
}

func TestEmptyFounderJoinsARestoredMajority(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		putOn(t, c.Member(0), "kept")
		snapshot := backUp(t, c)
		killAndEmpty(t, c, 2)
		restoreMember(t, c.Config(0), snapshot)
		restoreMember(t, c.Config(1), snapshot)
		start(t, c, 2)
		startTogether(t, c, 0, 1)
		requireJoinsWhenStartedAgain(t, c, 2)
	})
}

func TestRestoredDirectoryMustAgreeWithTheSettings(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		putOn(t, c.Member(0), "kept")
		snapshot := backUp(t, c)
		own := *c.Config(0)
		listed := strings.Split(own.InitialCluster, ",")
		for name, row := range map[string]struct {
			restore server.RestoreConfig
			says    string
		}{
			"the defaults":   {server.RestoreConfig{}, "but initial-cluster is"},
			"alone":          {server.RestoreConfig{Name: "m0", InitialCluster: listed[0]}, "but initial-cluster is"},
			"fewer members":  {server.RestoreConfig{Name: "m0", InitialCluster: strings.Join(listed[:2], ",")}, "but initial-cluster is"},
			"another member": {server.RestoreConfig{Name: "m1", InitialCluster: own.InitialCluster}, `but name is "m0"`},
		} {
			row.restore.Snapshot = snapshot
			row.restore.DataDir = t.TempDir()
			_, err := server.Restore(row.restore)
			require.NoError(t, err)
			c.Config(0).DataDir = row.restore.DataDir
			_, err = c.Start(0)
			require.ErrorIs(t, err, server.ErrForeignDataDir, name)
			require.ErrorContains(t, err, row.says, name)
		}

		c.Config(0).DataDir = t.TempDir()
		_, err := server.Restore(server.RestoreConfig{Snapshot: snapshot, DataDir: c.Config(0).DataDir})
		require.NoError(t, err)
		c.Config(0).InitialCluster = listed[0]
		c.Restart(0) // both describe a cluster of one
	})
}
