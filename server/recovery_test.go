package server_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// recoveryTime is how long a recovery takes in virtual time. The clock must overtake the revisions and terms before it.
const recoveryTime = 100 * time.Millisecond

// restoreAlone replaces the directory of a single member by a restore, starts it, and returns the header of a write.
func restoreAlone(t *testing.T, c *servertest.Cluster, snapshot string, bump int64) *pb.ResponseHeader {
	t.Helper()
	c.Kill(0)
	server.Elapse(t, recoveryTime)
	cfg := c.Config(0)
	require.NoError(t, os.RemoveAll(cfg.DataDir))
	_, err := server.Restore(server.RestoreConfig{
		Snapshot: snapshot, Name: cfg.Name, DataDir: cfg.DataDir, AdvertisePeerURLs: cfg.ListenPeerURLs, BumpRevision: bump,
	})
	require.NoError(t, err)
	c.Restart(0)
	return headerOfPut(t, c)
}

func headerOfPut(t *testing.T, c *servertest.Cluster) *pb.ResponseHeader {
	t.Helper()
	r, err := dial(t, c.Endpoints()[0]).Put(testContext(t), put("k", "v"))
	require.NoError(t, err)
	return r.Header
}

func backupOf(t *testing.T, c *servertest.Cluster, i int) server.BackedUp {
	t.Helper()
	c.Kill(i)
	made, err := server.Backup(c.Config(i).DataDir, filepath.Join(t.TempDir(), "snapshot.db"))
	require.NoError(t, err)
	return made
}

func TestRecoveriesShowNoLowerTerm(t *testing.T) {
	t.Parallel()
	for name, bump := range map[string]int64{"default bump": 0, "no bump": -1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server.VirtualUnlessTagged(t, func(t *testing.T) {
				server.PassRevisionEpoch(t)
				c := servertest.One(t)
				headerOfPut(t, c)
				snapshot := backupOf(t, c, 0).File
				restoreAlone(t, c, snapshot, bump)
				c.Kill(0)
				putBack := saveDir(t, c, 0)
				for range 2 {
					c.Kill(0)
					c.Restart(0)
				}
				first := headerOfPut(t, c)
				second := restoreAlone(t, c, snapshot, bump)
				require.Equal(t, first.ClusterId, second.ClusterId)
				require.Greater(t, second.RaftTerm, first.RaftTerm)

				c.Kill(0)
				putBack()
				force(t, c, 0)
				require.GreaterOrEqual(t, headerOfPut(t, c).RaftTerm, second.RaftTerm, "a forced member that had missed elections")
			})
		})
	}
}

// The manual's way to stay above the tokens of a store that 0.3.0 has restored.
func TestRestoreIntoMicroseconds(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.One(t)
		headerOfPut(t, c)
		token := time.Now().UnixMicro()
		require.Greater(t, restoreAlone(t, c, backupOf(t, c, 0).File, 1e15).Revision, token)

		snapshot := backupOf(t, c, 0).File
		token = time.Now().UnixMicro()
		require.Greater(t, restoreAlone(t, c, snapshot, 0).Revision, token, "its snapshots keep the unit")

		dir := filepath.Join(t.TempDir(), "refused")
		_, err := server.Restore(server.RestoreConfig{Snapshot: snapshot, DataDir: dir, BumpRevision: 2 * server.DefaultBumpRevision})
		require.ErrorContains(t, err, "above the clock")
		require.NoDirExists(t, dir)
		made, err := server.Restore(server.RestoreConfig{Snapshot: snapshot, DataDir: dir, BumpRevision: server.DefaultBumpRevision - 1})
		require.NoError(t, err)
		require.True(t, made.AheadOfClock)
	})
}

// With one of three members down, both others have each acknowledged write, and neither need have stored its commit.
func TestBackupAfterACrashHasTheLastWrite(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t)
		leader := c.Leader()
		follower := (leader + 1) % 3
		c.Kill((leader + 2) % 3)
		last := putOn(t, c.Member(leader), "last")
		c.Kill(leader)
		c.Kill(follower)
		require.Equal(t, last, backupOf(t, c, leader).Snapshot.Revision)
		require.Equal(t, last, backupOf(t, c, follower).Snapshot.Revision)
	})
}
