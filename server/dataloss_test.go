package server_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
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

// Guarantee of server: Former members.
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
		c := servertest.Three(t, byMajority)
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

// requireOnlyKey forces member i, alone, and checks that it has exactly one key with the prefix "history/".
func requireOnlyKey(t *testing.T, c *servertest.Cluster, i int, key string) {
	t.Helper()
	for j := range c.Endpoints() {
		c.Kill(j)
	}
	force(t, c, i)
	r, err := dial(t, c.Endpoints()[i]).Range(testContext(t), &pb.RangeRequest{Key: []byte("history/"), RangeEnd: []byte("history0")})
	require.NoError(t, err)
	require.Len(t, r.Kvs, 1)
	require.Equal(t, key, string(r.Kvs[0].Key))
}

func TestIdentityChangesOnlyWithTheHistory(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t, byMajority)
		seen := map[string]bool{"": true}
		requireNew := func(members ...int) string {
			id := identityOf(t, c, members[0])
			require.False(t, seen[id], "identity %q", id)
			seen[id] = true
			for _, i := range members {
				require.Equal(t, id, identityOf(t, c, i))
			}
			return id
		}
		founded := requireNew(0, 1, 2)
		for i := range 3 {
			c.Kill(i)
		}
		startTogether(t, c, 0, 1, 2)
		require.Equal(t, founded, identityOf(t, c, 1))

		killAndEmpty(t, c, 0, 1, 2)
		startTogether(t, c, 0, 1)
		requireNew(0, 1)
		c.Restart(2)
		require.Equal(t, identityOf(t, c, 0), identityOf(t, c, 2), "a founder that starts late")

		restoreAll(t, c)
		requireNew(0, 1, 2)
		c.Kill(1)
		c.Kill(2)
		force(t, c, 0)
		requireNew(0)
	})
}

func TestUpgradedClusterGetsAnIdentity(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.Membership.MaxClusterVersion = 2 }))
		for i := range 3 {
			c.Stop(i)
			require.NoError(t, os.Remove(filepath.Join(c.Config(i).DataDir, "member", "identity")), "a data directory may have no identity")
		}
		startTogether(t, c, 0, 1, 2)
		require.Empty(t, identityOf(t, c, 0))
		for i := range 3 {
			c.Stop(i)
			c.Config(i).Membership.MaxClusterVersion = 0
			c.Restart(i)
		}
		for n := 0; identityOf(t, c, 0) == ""; n++ {
			server.Pace(t, n)
			putOn(t, c.Member(0), "k")
		}
		require.Equal(t, identityOf(t, c, 0), identityOf(t, c, 1))
		require.Equal(t, identityOf(t, c, 0), identityOf(t, c, 2))
	})
}

// Guarantee of server: Different histories.
func TestSurvivorIsNotOverwrittenByAnEmptiedMajority(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t, byMajority)
		putOn(t, c.Member(0), "history/old")
		putOn(t, c.Member(0), "history/old") // its WAL now records that the first is committed
		c.Kill(0)
		killAndEmpty(t, c, 1, 2)
		for range 2 { // the second start leaves no sign of the first in the WAL's length
			c.Kill(1)
			c.Kill(2)
			startTogether(t, c, 1, 2)
			for range 10 {
				putOn(t, c.Member(1), "history/new")
			}
		}
		refused := expectLog(t, c, 0, "formed a second cluster")
		start(t, c, 0)
		refused()
		requireRefusedForGood(t, c, 1)
		requireRefusedForGood(t, c, 2)
		requireOnlyKey(t, c, 0, "history/old")
		requireOnlyKey(t, c, 1, "history/new")
	})
}

// Guarantee of server: Different histories.
func TestSurvivorIsNotOverwrittenByARolledBackMajority(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		for i := range 3 {
			awaitClusterVersion(t, c, i, release.Current.ClusterVersion)
		}
		for i := range 3 {
			c.Stop(i)
		}
		putBack1, putBack2 := saveDir(t, c, 1), saveDir(t, c, 2)
		startTogether(t, c, 0, 1, 2)
		putOn(t, c.Member(0), "history/old")
		c.Stop(0)
		putBack1()
		putBack2()
		startTogether(t, c, 1, 2)
		for range 10 {
			putOn(t, c.Member(1), "history/new")
		}
		c.Kill(1)
		c.Kill(2)
		startTogether(t, c, 1, 2)
		refused := expectLog(t, c, 0, "different histories")
		start(t, c, 0)
		refused()
		requireOnlyKey(t, c, 0, "history/old")
	})
}

// On Kubernetes all pods have the same settings, and changing them restarts the healthy ones.
func TestEmptiedFounderIsReplacedWithUnchangedSettings(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		c := servertest.Three(t, loose)
		putOn(t, c.Member(0), "kept")
		lost := c.Member(2).ID()
		killAndEmpty(t, c, 2)
		catchUp(t, c) // during an election, the peers may respond too late for the emptied member's first poll
		_, err := c.Start(2)
		require.ErrorIs(t, err, server.ErrStartedBefore)
		ctx, admin := testContext(t), dial(t, c.Endpoints()[c.Leader()])
		_, err = admin.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: lost})
		require.NoError(t, err)
		_, err = c.Start(2)
		require.ErrorIs(t, err, server.ErrNotAdded)
		_, err = admin.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: c.Config(2).ListenPeerURLs})
		require.NoError(t, err)
		c.Restart(2)
		_, err = c.Member(2).Client().GetOne(ctx, "kept")
		require.NoError(t, err)
		require.Equal(t, identityOf(t, c, 0), identityOf(t, c, 2))

		lost = c.Member(2).ID()
		killAndEmpty(t, c, 2)
		catchUp(t, c)
		_, err = c.Start(2)
		require.ErrorIs(t, err, server.ErrStartedBefore, "the replacement is emptied too")
		require.ErrorContains(t, err, fmt.Sprintf("member %x (m2) has run before", lost))
	})
}

// No member contacts a removed one, so a single founder that is emptied after its removal founds a second cluster.
func TestRemovedSingleFounderStopsWhenItIsAddedAgain(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.Membership.LooseReconfigCheck = true }))
		added := c.Add(false)
		ctx, admin := testContext(t), dial(t, c.Endpoints()[added])
		require.NoError(t, c.Member(0).Client().MoveLeader(ctx, c.Member(added).ID()))
		_, err := admin.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: c.Member(0).ID()})
		require.NoError(t, err)
		c.Stop(added) // it may still be connecting to the founder
		killAndEmpty(t, c, 0)
		c.Restart(0)
		c.Restart(added)
		_, err = dial(t, c.Endpoints()[added]).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: c.Config(0).ListenPeerURLs, IsLearner: true})
		require.NoError(t, err)
		requireRefusedForGood(t, c, 0)
	})
}

// Guarantee of server: Forced starts.
func TestForceIsRefusedBesideAQuorum(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		id := identityOf(t, c, 0)
		c.Stop(0)
		c.Config(0).Membership.ForceNewCluster = true
		_, err := c.Start(0)
		require.ErrorIs(t, err, server.ErrClusterAlive)
		require.ErrorContains(t, err, "remove force-new-cluster from this member's settings")
		c.Kill(1)
		require.NoError(t, os.Remove(refusedMarker(c, 0)))
		_, err = c.Start(0)
		require.ErrorIs(t, err, server.ErrClusterAlive, "it would complete the quorum")
		require.ErrorContains(t, err, "2 of its 3 voting members run; remove force-new-cluster from this member's settings")
		c.Config(0).Membership.ForceNewCluster = false
		c.Restart(0)
		require.Equal(t, id, identityOf(t, c, 0))

		killAndEmpty(t, c, 0, 2)
		c.Config(0).Membership.ForceNewCluster = true
		start(t, c, 0)
		require.NoFileExists(t, filepath.Join(c.Config(0).DataDir, "member", "identity"), "an empty member has nothing to force")
	})
}

func refusedMarker(c *servertest.Cluster, i int) string {
	return filepath.Join(c.Config(i).DataDir, "member", "FORCE-REFUSED")
}

// Guarantee of server: Forced starts.
func TestRefusedForceDoesNotActLater(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		c.Stop(0)
		c.Config(0).Membership.ForceNewCluster = true
		_, err := c.Start(0)
		require.ErrorIs(t, err, server.ErrClusterAlive)
		c.Kill(1)
		c.Kill(2)
		for range 2 {
			_, err = c.Start(0)
			require.ErrorIs(t, err, server.ErrClusterAlive)
			require.ErrorContains(t, err, "start this one once without the setting or delete "+refusedMarker(c, 0))
		}
		require.Contains(t, fmt.Sprint(server.Examine(c.Config(0).DataDir).Findings), refusedMarker(c, 0))

		c.Config(0).Membership.ForceNewCluster = false
		start(t, c, 0)
		force(t, c, 0)
		requireMemberCount(t, c, 1)
		require.NoFileExists(t, refusedMarker(c, 0))
	})
}

func TestForceIsRefusedBesideUntrustedMembers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		a, other := certtest.New(t), certtest.New(t)
		own := a.Issue("member")
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.PeerTLS = mutual(a, own) }))
		c.Stop(0)
		c.Config(0).Membership.ForceNewCluster = true
		for name, settings := range map[string]server.TLS{
			"they reject it":  mutual(a, other.Issue("stranger")),
			"it rejects them": mutual(other, own),
		} {
			c.Config(0).PeerTLS = settings
			_, err := c.Start(0)
			require.ErrorIs(t, err, server.ErrClusterAlive, name)
			require.ErrorContains(t, err, "check the peer certificates", name)
			require.NoError(t, os.Remove(refusedMarker(c, 0)))
		}
		c.Kill(1)
		c.Kill(2)
		c.Restart(0)
	})
}

// Guarantee of server: Forced starts.
func TestReplacedMembersRecordTheirRemoval(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		c.Kill(1)
		c.Kill(2)
		force(t, c, 0)
		for _, i := range []int{1, 2} {
			start(t, c, i)
			requireEnds(t, c.Member(i), server.ErrRemoved)
			c.Kill(i)
		}
		c.Config(1).Membership.ForceNewCluster = true
		_, err := c.Start(1)
		require.ErrorIs(t, err, server.ErrClusterAlive, "its successor runs")
		c.Kill(0)
		_, err = c.Start(2)
		require.ErrorIs(t, err, server.ErrRemoved, "with no peer to tell it again")
		require.Contains(t, server.Examine(c.Config(2).DataDir).Advice, "latchkey member add")
		require.NoError(t, os.Remove(refusedMarker(c, 1)))
		c.Restart(1) // its directory may be the last copy
	})
}

// Guarantee of server: Revisions after a recovery.
func TestRecoveriesRepeatNoRevision(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t, byMajority)
		highest := putOn(t, c.Member(0), "k")
		requireHigher := func() {
			t.Helper()
			first := putOn(t, c.Member(0), "k")
			require.Greater(t, first, highest)
			require.Less(t, first, int64(1e14), "Lua rounds larger numbers")
			highest = putOn(t, c.Member(0), "k")
		}
		restore := func(snapshot string) {
			for i := range 3 {
				c.Kill(i)
			}
			restoreMember(t, c.Config(0), snapshot)
			restoreMember(t, c.Config(1), snapshot)
			restoreMember(t, c.Config(2), snapshot)
			startTogether(t, c, 0, 1) // a majority suffices
			requireHigher()
			c.Restart(2)
		}
		original := restoreAll(t, c)
		requireHigher()
		restore(original)
		ofRestored := restoreAll(t, c)
		requireHigher()
		restore(ofRestored)
		restore(original)

		for i := range 3 {
			c.Kill(i)
		}
		putBack := saveDir(t, c, 0)
		for range 2 {
			putBack()
			force(t, c, 0)
			requireHigher()
		}
	})
}

// rebuiltWithLeftoverForce returns a cluster that was forced and has three members again. All have ForceNewCluster, like
// the pods of one StatefulSet.
func rebuiltWithLeftoverForce(t *testing.T) (c *servertest.Cluster, members []int) {
	t.Helper()
	server.PassRevisionEpoch(t)
	c = servertest.Three(t, loose, servertest.WithConfig(func(c *server.Config) { c.Membership.ForceNewCluster = true }))
	putOn(t, c.Member(0), "old")
	killAndEmpty(t, c, 1, 2)
	c.Kill(0)
	require.NoError(t, os.RemoveAll(forcedMarker(c)))
	c.Restart(0)
	requireMemberCount(t, c, 1)
	return c, []int{0, c.Add(false), c.Add(false)}
}

func forcedMarker(c *servertest.Cluster) string {
	return filepath.Join(c.Config(0).DataDir, "member", "FORCED")
}

func requireMemberCount(t *testing.T, c *servertest.Cluster, want int) {
	t.Helper()
	list, err := dial(t, c.Endpoints()[0]).MemberList(testContext(t), &pb.MemberListRequest{Linearizable: true})
	require.NoError(t, err)
	require.Len(t, list.Members, want)
}

// Guarantee of server: Forced starts.
func TestLeftoverForceExpelsNoMember(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, members := rebuiltWithLeftoverForce(t)
		id := identityOf(t, c, 0)
		for n, first := range members {
			second, third := members[(n+1)%3], members[(n+2)%3]
			key := "written without " + c.Config(first).Name
			c.Stop(first)
			putOn(t, c.Member(second), key)
			c.Kill(second)
			c.Kill(third)

			start(t, c, first, second)
			c.Restart(third)
			require.Equal(t, id, identityOf(t, c, third))
			found, err := dial(t, c.Endpoints()[third]).Range(testContext(t), get(key))
			require.NoError(t, err)
			require.Len(t, found.Kvs, 1)
		}
	})
}

func TestSecondRecoveryFollowsTheWarning(t *testing.T) {
	t.Parallel()
	for advice, follow := range map[string]func(*testing.T, *servertest.Cluster){
		"FORCED": func(t *testing.T, c *servertest.Cluster) {
			require.NoError(t, os.Remove(forcedMarker(c)))
		},
		"start once without it": func(t *testing.T, c *servertest.Cluster) {
			c.Config(0).Membership.ForceNewCluster = false
			start(t, c, 0)
		},
	} {
		t.Run(advice, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, members := rebuiltWithLeftoverForce(t)
				for _, i := range members {
					c.Kill(i)
				}
				warned := expectLog(t, c, 0, advice)
				start(t, c, 0)
				warned()
				c.Kill(0)

				follow(t, c)
				force(t, c, 0)
				requireMemberCount(t, c, 1)
			})
		})
	}
}
