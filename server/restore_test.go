package server_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func sameKeys(t *testing.T, want, got []*mvccpb.KeyValue) {
	t.Helper()
	require.NotEmpty(t, want)
	require.Len(t, got, len(want))
	for i := range want {
		require.Equal(t, want[i].String(), got[i].String())
	}
}

// A backup of a member that was killed has all that it acknowledged. Restored, it is another cluster with the same keys
// and leases, whose revisions are above all that the old one gave out.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		ctx := testContext(t)
		kvs, revision, file, _ := backedUp(t)
		var cfg server.RestoreConfig
		var made server.Restored
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			var err error
			cfg = server.RestoreConfig{Snapshot: file, Name: c.Name, DataDir: c.DataDir}
			made, err = server.Restore(cfg)
			require.NoError(t, err)
			_, err = server.Restore(cfg)
			require.ErrorIs(t, err, server.ErrForeignDataDir, "there is a member now")
		}))
		m := dial(t, c.Endpoints()[0])
		got, now := all(t, ctx, m)
		sameKeys(t, kvs, got)
		require.Equal(t, revision+server.DefaultBumpRevision, made.Revision)
		sinceEpoch := time.Since(time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC))
		require.InDelta(t, sinceEpoch, time.Duration(now)*10*time.Microsecond, float64(time.Minute), "the first start goes on to the clock")
		require.NotEqual(t, made.Snapshot.ClusterID, made.ClusterID)

		lease, err := m.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 0x77, Keys: true})
		require.NoError(t, err)
		require.EqualValues(t, 3600, lease.GrantedTTL)
		require.NotEmpty(t, lease.Keys)
		revoked, err := m.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 0x77})
		require.NoError(t, err)
		require.Equal(t, now+1, revoked.Header.Revision)
		got, _ = all(t, ctx, m)
		require.Len(t, got, len(kvs)-len(lease.Keys))

		w, err := m.Watch(ctx)
		require.NoError(t, err)
		require.NoError(t, w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
			CreateRequest: &pb.WatchCreateRequest{Key: []byte("k/"), StartRevision: revision + 1}}}))
		for {
			r, err := w.Recv()
			require.NoError(t, err)
			require.Empty(t, r.Events)
			if r.Canceled {
				require.Equal(t, now, r.CompactRevision, "the watcher is told where to begin again")
				break
			}
		}
		c.Kill(0)
		c.Restart(0)
		again, _ := all(t, ctx, dial(t, c.Endpoints()[0]))
		sameKeys(t, got, again)
	})
}

// Three members come up from one snapshot; one that was restored from nothing is none of them.
func TestRestoreThreeMembers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		ctx := testContext(t)
		kvs, revision, file, _ := backedUp(t)
		var sockets [3]server.Sockets
		var initial []string
		for i := range sockets {
			sockets[i] = server.NewSockets(t)
			initial = append(initial, fmt.Sprintf("m%d=http://%s", i, sockets[i].Peer.Addr()))
		}
		var members [3]*server.Server
		clusters := make(map[uint64]bool)
		for i := range members {
			r := server.RestoreConfig{
				Snapshot: file, Name: fmt.Sprintf("m%d", i), DataDir: filepath.Join(t.TempDir(), "new", "data"),
				InitialCluster: strings.Join(initial, ","), BumpRevision: -1,
				AdvertisePeerURLs: []string{"http://" + sockets[i].Peer.Addr().String()},
			}
			made, err := server.Restore(r)
			require.NoError(t, err)
			require.Equal(t, revision, made.Revision)
			clusters[made.ClusterID] = true
			members[i], err = server.Start(ctx, server.Config{
				Name: r.Name, DataDir: r.DataDir, Sockets: sockets[i],
				ListenPeerURLs: r.AdvertisePeerURLs, ListenClientURLs: []string{"http://" + sockets[i].Client.Addr().String()},
			})
			require.NoError(t, err)
			t.Cleanup(members[i].Kill)
		}
		require.Len(t, clusters, 1)
		for i, s := range members {
			<-s.Ready()
			got, _ := all(t, ctx, dial(t, sockets[i].Client.Addr().String()))
			sameKeys(t, kvs, got)
		}
		_, err := dial(t, sockets[0].Client.Addr().String()).Put(ctx, put("k/new", "1"))
		require.NoError(t, err)
		got, now := all(t, ctx, dial(t, sockets[2].Client.Addr().String()))
		require.Len(t, got, len(kvs)+1)
		require.Equal(t, revision+1, now)

		other, err := server.Restore(server.RestoreConfig{
			Snapshot: file, Name: "m0", DataDir: filepath.Join(t.TempDir(), "x"), InitialCluster: strings.Join(initial, ","),
			AdvertisePeerURLs: []string{"http://" + sockets[0].Peer.Addr().String()},
		})
		require.NoError(t, err)
		require.False(t, clusters[other.ClusterID], "another bump is another cluster")
	})
}

// One of three members knows less of what is committed than all of them do. What its backup has is a state that was.
func TestBackupOfOneOfThree(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		ctx := testContext(t)
		dirs := make(map[string]string)
		c := servertest.New(t, 3, servertest.WithConfig(func(c *server.Config) { dirs[c.Name] = c.DataDir }))
		leader := c.Leader()
		m := dial(t, c.Endpoints()[leader])
		fill(t, ctx, m)
		follower := (leader + 1) % 3
		c.Kill(follower)
		file := filepath.Join(t.TempDir(), "s.db")
		made, err := server.Backup(dirs[fmt.Sprintf("m%d", follower)], file)
		require.NoError(t, err)
		require.Positive(t, made.Replayed)
		require.Greater(t, made.Snapshot.Revision, int64(1))

		var restored server.Restored
		one := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			restored, err = server.Restore(server.RestoreConfig{Snapshot: file, DataDir: c.DataDir, BumpRevision: -1})
			require.NoError(t, err)
		}))
		got, revision := all(t, ctx, dial(t, one.Endpoints()[0]))
		require.Equal(t, restored.Revision, revision)
		then, err := m.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision})
		require.NoError(t, err)
		sameKeys(t, then.Kvs, got)
	})
}

func TestRestoreRefuses(t *testing.T) {
	t.Parallel()
	file, dataDir := backedUpFiles(t)
	good, err := os.ReadFile(file)
	require.NoError(t, err)
	write := func(b []byte) string {
		path := filepath.Join(t.TempDir(), "s")
		require.NoError(t, os.WriteFile(path, b, 0o600))
		return path
	}
	flipped := append([]byte(nil), good...)
	flipped[len(good)/2] ^= 4
	taken := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(taken, "precious"), nil, 0o600))
	fresh := func() string { return filepath.Join(t.TempDir(), "d") }
	for _, c := range []struct {
		name string
		cfg  server.RestoreConfig
		want error
		text string
	}{
		{"flipped", server.RestoreConfig{Snapshot: write(flipped), DataDir: fresh()}, server.ErrDamagedSnapshot, "SHA-256"},
		{"cut", server.RestoreConfig{Snapshot: write(good[:len(good)-40]), DataDir: fresh()}, server.ErrSnapshotUnhashed, "skip-hash-check"},
		{"cut, unchecked", server.RestoreConfig{Snapshot: write(good[:len(good)/2]), SkipHashCheck: true, DataDir: fresh()}, server.ErrDamagedSnapshot, ""},
		{"a db file", server.RestoreConfig{Snapshot: filepath.Join(dataDir, "member/snap/db"), DataDir: fresh()}, server.ErrSnapshotUnhashed, ""},
		{"text", server.RestoreConfig{Snapshot: write([]byte("hello")), SkipHashCheck: true, DataDir: fresh()}, server.ErrNotSnapshot, ""},
		{"none", server.RestoreConfig{Snapshot: fresh(), DataDir: fresh()}, fs.ErrNotExist, ""},
		{"not empty", server.RestoreConfig{Snapshot: file, DataDir: taken}, server.ErrForeignDataDir, "precious"},
		{"another name", server.RestoreConfig{Snapshot: file, DataDir: fresh(), Name: "x", InitialCluster: "y=http://127.0.0.1:2380"}, nil, "does not name this member"},
		{"another address", server.RestoreConfig{Snapshot: file, DataDir: fresh(), Name: "y", AdvertisePeerURLs: []string{"http://127.0.0.1:2380"}, InitialCluster: "y=http://127.0.0.1:2"}, nil, "initial-advertise-peer-urls"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := server.Restore(c.cfg)
			require.ErrorContains(t, err, c.text)
			if c.want != nil {
				require.ErrorIs(t, err, c.want)
			}
			_, err = os.Stat(filepath.Join(c.cfg.DataDir, "member"))
			require.ErrorIs(t, err, fs.ErrNotExist)
			t.Log(err)
		})
	}
	crashed := fresh() // half a member of an earlier restore
	for _, remains := range []string{"member.new", "restoring.member"} {
		require.NoError(t, os.MkdirAll(filepath.Join(crashed, remains, "snap"), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(crashed, remains, "snap", "db"), good[:100], 0o600))
	}
	made, err := server.Restore(server.RestoreConfig{
		Snapshot: filepath.Join(dataDir, "member/snap/db"), SkipHashCheck: true, DataDir: crashed,
		AdvertisePeerURLs: []string{"https://10.0.0.1:2380"}, // the certificate is the member's business
	})
	require.NoError(t, err)
	require.Equal(t, "latchkey", made.Snapshot.Origin)
	require.Equal(t, server.DirHealthy, server.Examine(crashed).Condition)
}

// restoreAlone replaces the directory of a single member by a restore, starts it, and returns the header of a write.
func restoreAlone(t *testing.T, c *servertest.Cluster, snapshot string, bump int64) *pb.ResponseHeader {
	t.Helper()
	c.Kill(0)
	passRecoveryTime(t)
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

// The manual's way to stay above the tokens of a store whose revisions count microseconds.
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
