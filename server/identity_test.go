package server_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// identityOf returns the identity that member i tells its clients, or "".
func identityOf(t *testing.T, c *servertest.Cluster, i int) string {
	t.Helper()
	conn := server.Connect(t, c.Endpoints()[i])
	defer conn.Close()
	var header metadata.MD
	_, err := pb.NewClusterClient(conn).MemberList(testContext(t), &pb.MemberListRequest{Linearizable: true}, grpc.Header(&header))
	require.NoError(t, err)
	return strings.Join(header.Get(latchkeyv1.ClusterIdentity), ",")
}

// logSignal is a log that ends a context at the first line with a text.
type logSignal struct {
	text  string
	found context.CancelFunc
}

func (s logSignal) Write(line []byte) (int, error) {
	if strings.Contains(string(line), s.text) {
		s.found()
	}
	return len(line), nil
}

// expectLog gives the next start of member i a log, and returns a function that waits for a line with the text.
func expectLog(t *testing.T, c *servertest.Cluster, i int, text string) (await func()) {
	ctx, found := context.WithCancel(testContext(t))
	c.Config(i).Logger = slog.New(slog.NewTextHandler(logSignal{text, found}, nil))
	return func() {
		t.Helper()
		<-ctx.Done()
		require.ErrorIs(t, ctx.Err(), context.Canceled, "member %d has not logged %q", i, text)
	}
}

func start(t *testing.T, c *servertest.Cluster, members ...int) {
	t.Helper()
	for _, i := range members {
		_, err := c.Start(i)
		require.NoError(t, err)
	}
}

func killAndEmpty(t *testing.T, c *servertest.Cluster, members ...int) {
	t.Helper()
	for _, i := range members {
		c.Kill(i)
		require.NoError(t, os.RemoveAll(c.Config(i).DataDir))
	}
}

// saveDir copies the directory of a stopped member, and returns a function that puts the copy back.
func saveDir(t *testing.T, c *servertest.Cluster, i int) (putBack func()) {
	t.Helper()
	saved := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, os.CopyFS(saved, os.DirFS(c.Config(i).DataDir)))
	return func() {
		killAndEmpty(t, c, i)
		require.NoError(t, os.CopyFS(c.Config(i).DataDir, os.DirFS(saved)))
	}
}

// force restarts member i once with ForceNewCluster.
func force(t *testing.T, c *servertest.Cluster, i int) {
	c.Kill(i)
	server.Elapse(t, recoveryTime)
	c.Config(i).Membership.ForceNewCluster = true
	c.Restart(i)
	c.Config(i).Membership.ForceNewCluster = false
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
		c := servertest.Three(t)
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
			require.NoError(t, os.Remove(filepath.Join(c.Config(i).DataDir, "member", "identity")), "as 0.2.0 leaves it")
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

func TestSurvivorIsNotOverwrittenByAnEmptiedMajority(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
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
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
			c.Membership.WaitForAllFounders, c.Membership.LooseReconfigCheck = true, true
		}))
		putOn(t, c.Member(0), "kept")
		lost := c.Member(2).ID()
		killAndEmpty(t, c, 2)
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
		c.Kill(1)
		_, err = c.Start(0)
		require.ErrorIs(t, err, server.ErrClusterAlive, "it would complete the quorum")
		c.Config(0).Membership.ForceNewCluster = false
		c.Restart(0)
		require.Equal(t, id, identityOf(t, c, 0))

		killAndEmpty(t, c, 0, 2)
		c.Config(0).Membership.ForceNewCluster = true
		start(t, c, 0)
		require.NoFileExists(t, filepath.Join(c.Config(0).DataDir, "member", "identity"), "an empty member has nothing to force")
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
		}
		c.Kill(1)
		c.Kill(2)
		c.Restart(0)
	})
}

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
		c.Restart(1) // its directory may be the last copy
	})
}

func TestRecoveriesRepeatNoRevision(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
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
