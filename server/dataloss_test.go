package server_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// requireRefusedForGood checks that member i ends for lost data, and that the next start and Examine agree.
func requireRefusedForGood(t *testing.T, c *servertest.Cluster, i int) {
	t.Helper()
	m := c.Member(i)
	requireEnds(t, m, server.ErrDataLost)
	require.ErrorContains(t, m.Err(), "latchkey member replace")
	c.Kill(i)
	_, err := c.Start(i)
	require.ErrorIs(t, err, server.ErrDataLost)
	x := server.Examine(c.Config(i).DataDir)
	require.Equal(t, server.DirDamaged, x.Condition)
	require.Contains(t, x.Advice, "latchkey member replace")
}

// requireRefusedAsEmpty checks that member i, which is started empty, ends because it has run before, and stores nothing.
func requireRefusedAsEmpty(t *testing.T, c *servertest.Cluster, i int) {
	t.Helper()
	m := c.Member(i)
	requireEnds(t, m, server.ErrStartedBefore)
	require.ErrorIs(t, m.Err(), server.ErrDataLost)
	require.ErrorContains(t, m.Err(), "latchkey member replace "+c.Config(i).Name)
	c.Kill(i)
	require.NoDirExists(t, filepath.Join(c.Config(i).DataDir, "member"))
}

// putOn writes through one member and returns the revision.
func putOn(t *testing.T, m *server.Server, key string) int64 {
	t.Helper()
	r, err := m.Client().Put(testContext(t), key, nil)
	require.NoError(t, err)
	return int64(r.Revision)
}

// restoreAll stops the members and replaces their directories by a restore of the first one's data.
func restoreAll(t *testing.T, c *servertest.Cluster) (snapshot string) {
	t.Helper()
	for i := range 3 {
		c.Stop(i)
	}
	snapshot = filepath.Join(t.TempDir(), "snapshot.db")
	_, err := server.Backup(c.Config(0).DataDir, snapshot)
	require.NoError(t, err)
	for i := range 3 {
		restoreMember(t, c.Config(i), snapshot)
	}
	startTogether(t, c, 0, 1, 2)
	return snapshot
}

func restoreMember(t *testing.T, cfg *server.Config, snapshot string) {
	t.Helper()
	server.Elapse(t, recoveryTime)
	require.NoError(t, os.RemoveAll(cfg.DataDir))
	made, err := server.Restore(server.RestoreConfig{Snapshot: snapshot, Name: cfg.Name, DataDir: cfg.DataDir, InitialCluster: cfg.InitialCluster})
	require.NoError(t, err)
	require.Equal(t, cfg.ListenPeerURLs[0], made.PeerURLs)
}

func startTogether(t *testing.T, c *servertest.Cluster, members ...int) {
	t.Helper()
	for _, i := range members {
		_, err := c.Start(i)
		require.NoError(t, err)
	}
	for _, i := range members {
		c.WaitReady(i)
	}
}

func TestRolledBackMemberIsRefused(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		leader := c.Leader()
		follower, other := (leader+1)%3, (leader+2)%3
		dir, old := c.Config(follower).DataDir, filepath.Join(t.TempDir(), "old")
		c.Stop(follower)
		require.NoError(t, os.CopyFS(old, os.DirFS(dir)))
		c.Restart(follower)
		c.Stop(other) // so that the write needs the follower's acknowledgement
		putOn(t, c.Member(leader), "acknowledged")
		c.Restart(other)
		c.Kill(follower)
		require.NoError(t, os.RemoveAll(dir))
		require.NoError(t, os.Rename(old, dir))
		_, err := c.Start(follower)
		require.NoError(t, err)
		requireRefusedForGood(t, c, follower)

		// The marked directory may be the last copy.
		c.Kill(leader)
		c.Kill(other)
		c.Config(follower).Membership.ForceNewCluster = true
		c.Restart(follower)
	})
}

// exchangeIndexes has the members report their applied indexes to each other, and save the reports.
func exchangeIndexes(t *testing.T, c *servertest.Cluster) {
	t.Helper()
	for range 2 {
		for i := range 3 {
			putOn(t, c.Member(i), "k")
			require.NoError(t, server.Probe(testContext(t), c.Member(i)))
		}
	}
}

func TestRolledBackMemberIsRefusedByAnotherLeader(t *testing.T) {
	t.Parallel()
	for name, others := range map[string][]int{"a new leader": {0, 1}, "no quorum without it": {0}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server.VirtualUnlessTagged(t, func(t *testing.T) {
				c := servertest.Three(t)
				dir, old := c.Config(2).DataDir, filepath.Join(t.TempDir(), "old")
				c.Stop(2)
				require.NoError(t, os.CopyFS(old, os.DirFS(dir)))
				c.Restart(2)
				exchangeIndexes(t, c)
				for i := range 3 {
					c.Kill(i)
				}
				require.NoError(t, os.RemoveAll(dir))
				require.NoError(t, os.Rename(old, dir))
				for _, i := range append(others, 2) {
					_, err := c.Start(i)
					require.NoError(t, err)
				}
				requireRefusedForGood(t, c, 2)
				if len(others) == 1 {
					require.False(t, c.Member(0).HasLeader(), "the rolled-back member gave no vote")
				} else {
					c.WaitReady(0)
				}
			})
		})
	}
}

func TestEmptiedMajorityStopsWhenASurvivorReturns(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		putOn(t, c.Member(0), "kept")
		exchangeIndexes(t, c)
		for i := range 3 {
			c.Kill(i)
		}
		require.NoError(t, os.RemoveAll(c.Config(1).DataDir))
		require.NoError(t, os.RemoveAll(c.Config(2).DataDir))
		startTogether(t, c, 1, 2) // they cannot tell this from the first start of a cluster
		_, err := c.Start(0)
		require.NoError(t, err)
		requireRefusedForGood(t, c, 1)
		requireRefusedForGood(t, c, 2)

		c.Kill(0)
		c.Config(0).Membership.ForceNewCluster = true
		c.Restart(0)
		_, err = c.Member(0).Client().GetOne(testContext(t), "kept")
		require.NoError(t, err)
	})
}

func TestEmptiedMemberIsRefusedWhenPeersAnswerLate(t *testing.T) {
	t.Parallel()
	for name, restored := range map[string]bool{"founded": false, "restored": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server.VirtualUnlessTagged(t, func(t *testing.T) {
				server.PassRevisionEpoch(t)
				c := servertest.Three(t)
				if restored {
					restoreAll(t, c)
				}
				putOn(t, c.Member(0), "k")
				for i := range 3 {
					c.Stop(i)
				}
				require.NoError(t, os.RemoveAll(c.Config(2).DataDir))
				for _, i := range []int{2, 0} {
					_, err := c.Start(i)
					require.NoError(t, err)
				}
				requireRefusedAsEmpty(t, c, 2)
				require.False(t, c.Member(0).HasLeader(), "the emptied member gave no vote")
			})
		})
	}
}

func TestRestoredClusterRefusesAMemberThatStartsOver(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		snapshot := restoreAll(t, c)
		putOn(t, c.Member(0), "k")
		putOn(t, c.Member(1), "k")
		c.Stop(2)
		require.NoError(t, os.RemoveAll(c.Config(2).DataDir))
		_, err := c.Start(2)
		require.ErrorIs(t, err, server.ErrStartedBefore)

		restoreMember(t, c.Config(2), snapshot)
		for range 2 {
			start(t, c, 2)
			requireEnds(t, c.Member(2), server.ErrDataLost)
			c.Kill(2)
			require.Greater(t, server.Examine(c.Config(2).DataDir).Revision, int64(1), "the restored keys are kept")
		}
	})
}

func TestForceNewClusterIssuesNoRevisionTwice(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		kept := putOn(t, c.Member(2), "kept")
		c.Stop(2)
		var lost int64
		for range 5 {
			lost = putOn(t, c.Member(0), "lost")
		}
		c.Kill(0)
		c.Kill(1)
		c.Config(2).Membership.ForceNewCluster = true
		c.Restart(2)
		c.Kill(2)
		c.Config(2).Membership.ForceNewCluster = false
		c.Restart(2)
		require.Greater(t, putOn(t, c.Member(2), "next"), lost+server.DefaultBumpRevision)

		m := dial(t, c.Endpoints()[2])
		r, err := m.Range(testContext(t), get("kept"))
		require.NoError(t, err)
		require.Equal(t, kept, r.Kvs[0].ModRevision)
		_, err = m.Range(testContext(t), &pb.RangeRequest{Key: []byte("lost"), Revision: lost})
		require.ErrorContains(t, err, "compacted")
	})
}

func TestEtcdDirectoryStopsAnEmptyDefaultStart(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.MkdirAll("a.etcd/member/snap", 0o700))
	cfg := server.Config{Name: "a", ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"}}
	_, err := server.Start(t.Context(), cfg)
	require.ErrorContains(t, err, "a.etcd holds data")
	require.NoDirExists(t, "a.latchkey")
	for _, cfg.DataDir = range []string{"a.latchkey", ""} { // once it has data, the default serves again
		m, err := server.Start(t.Context(), cfg)
		require.NoError(t, err)
		m.Kill()
	}
}
