package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// All founders crash at one sync of the founding. Any majority then completes it, under the identity that one of the
// three may have stored, and the last founder joins.
func TestFoundingSurvivesACrashAtEverySync(t *testing.T) {
	t.Parallel()
	atEveryFoundingSync(t, func(t *testing.T, syncs, first int) bool {
		configs := threeFounders(t)
		stored, complete := crashFounding(t, configs, syncs)
		for _, m := range resumeFounding(t, configs, first) {
			stored = append(stored, m.cluster.Identity())
		}
		for _, id := range stored {
			require.NotEmpty(t, id, "a member serves without an identity")
			require.Equal(t, stored[0], id)
		}
		return complete
	})
}

// A restored cluster that served below the clock would repeat the fencing tokens of its predecessor.
func TestRestoredFoundersReachTheClockAfterACrashAtEverySync(t *testing.T) {
	t.Parallel()
	ctx := boundedContext(t)
	dir := t.TempDir()
	old := soleMember(ctx, t, Config{DataDir: dir})
	require.NoError(t, putOn(ctx, old, "k", "v"))
	require.NoError(t, old.Stop(ctx))
	snapshot := filepath.Join(t.TempDir(), "snapshot.db")
	_, err := Backup(dir, snapshot)
	require.NoError(t, err)

	atEveryFoundingSync(t, func(t *testing.T, syncs, first int) bool {
		PassRevisionEpoch(t)
		clock := datadir.ClockRevision(0, time.Now())
		configs := threeFounders(t)
		for _, c := range configs {
			_, err := Restore(RestoreConfig{Snapshot: snapshot, Name: c.Name, DataDir: c.DataDir, InitialCluster: c.InitialCluster})
			require.NoError(t, err)
		}
		_, complete := crashFounding(t, configs, syncs)
		for _, m := range resumeFounding(t, configs, first) {
			require.GreaterOrEqual(t, m.store.Revision(), clock)
		}
		return complete
	})
}

// atEveryFoundingSync calls f in a bubble with 0, 1 and more syncs, until it reports a complete founding. first selects
// the founders that return first. The default run has every fifth number.
func atEveryFoundingSync(t *testing.T, f func(t *testing.T, syncs, first int) (complete bool)) {
	step := testrun.Size(5, 1, 1)
	for round := range testrun.Size(1, 1, 3) {
		complete := false
		for syncs := 0; !complete && !t.Failed(); syncs += step {
			require.Less(t, syncs, 100, "no founding is complete")
			t.Run(fmt.Sprint(syncs, " syncs"), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) { complete = f(t, syncs, syncs+round) })
			})
		}
	}
}

func threeFounders(t *testing.T) []Config {
	configs := make([]Config, 3)
	var initial []string
	for i := range configs {
		configs[i] = Config{Name: fmt.Sprint("m", i), DataDir: t.TempDir(), Sockets: NewSockets(t)}
		initial = append(initial, fmt.Sprintf("m%d=http://%s", i, configs[i].Sockets.Peer.Addr()))
	}
	for i := range configs {
		configs[i].InitialCluster = strings.Join(initial, ",")
	}
	return configs
}

// crashFounding allows the founders so many syncs of their WALs in all. It returns the identities that they have stored, and
// whether the syncs have sufficed.
func crashFounding(t *testing.T, configs []Config, syncs int) (stored []string, complete bool) {
	var used atomic.Int64
	var members []*server
	for _, cfg := range configs {
		var started atomic.Bool
		cfg.files = syncFiles{disk.OS(), func() error {
			if started.Load() && used.Add(1) > int64(syncs) {
				return errors.New("injected")
			}
			return nil
		}}
		members = append(members, startQuiet(t.Context(), t, cfg))
		started.Store(true)
	}
	Elapse(t, 3*time.Second)
	complete = used.Load() <= int64(syncs)
	for _, m := range members {
		m.Kill()
		if id := m.cluster.Identity(); id != "" {
			stored = append(stored, id)
		}
	}
	return stored, complete
}

// resumeFounding starts two founders, and the third once they serve.
func resumeFounding(t *testing.T, configs []Config, first int) (members []*server) {
	for i := range configs {
		cfg := configs[(first+i)%len(configs)]
		cfg.Sockets = ListenAgain(t, cfg.Sockets)
		cfg.Membership.FoundWithMajority = true
		members = append(members, startQuiet(t.Context(), t, cfg))
		if len(members) < 2 {
			continue
		}
		for _, m := range members {
			select {
			case <-m.Ready():
			case <-time.After(time.Minute):
				t.Fatalf("%s is not ready with %d founders: %v", m.cfg.Name, len(members), m.Err())
			}
		}
	}
	return members
}

var errDisk = errors.New("input/output error")

// After one failed sync the member ends: it acknowledges nothing more, does not
// sync again, and tells why. What it acknowledged before is there on restart.
//
// Guarantee of server: Disk errors.
func TestFailedSyncEndsTheMember(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		var broken atomic.Bool
		var failed atomic.Int64
		cfg := Config{
			DataDir: t.TempDir(),
			files: syncFiles{disk.OS(), func() error {
				if broken.Load() {
					failed.Add(1)
					return errDisk
				}
				return nil
			}},
		}
		m := soleMember(ctx, t, cfg)
		put := func(m *server, key string) error {
			_, err := m.backend.Propose(ctx, state.Command{
				Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte(key), Value: []byte("v")},
			})
			return err
		}
		for i := range 20 {
			require.NoError(t, put(m, fmt.Sprint("before", i)))
		}

		broken.Store(true)
		acknowledged := make(chan error, 1)
		go func() { acknowledged <- put(m, "after") }()
		select {
		case <-m.Done():
		case <-ctx.Done():
			t.Fatal("the member goes on after a failed sync")
		}
		require.ErrorIs(t, m.Err(), errDisk)
		require.EqualValues(t, 1, failed.Load(), "no sync is tried again")
		select {
		case err := <-acknowledged:
			require.Error(t, err, "a write is acknowledged that may not be on disk")
		default: // it waits forever: its member is gone, and its caller's context ends it
			cancel()
			require.Error(t, <-acknowledged)
		}

		broken.Store(false)
		ctx, cancel = context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		m = soleMember(ctx, t, cfg)
		view, err := m.backend.Read(ctx)
		require.NoError(t, err)
		for i := range 20 {
			require.NotNil(t, view.Get(fmt.Sprint("before", i)))
		}
	})
}

// A program that embeds a member holds nothing once it has stopped it: the sessions of the member's own client are
// revoked before it stops, and not left to their TTL.
func TestStopEndsItsClientsSessions(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cfg := Config{DataDir: t.TempDir()}
		s := startQuiet(t.Context(), t, cfg)
		_, err := s.Client().Session(t.Context())
		require.NoError(t, err)
		require.Len(t, s.lessor.Leases(), 1)
		require.NoError(t, s.Stop(t.Context()))

		s = soleMember(t.Context(), t, cfg)
		require.Empty(t, s.lessor.Leases())
		require.NoError(t, s.Stop(t.Context()))
	})
}

// A member that is alone leads as soon as it runs, the first time and after a restart.
func TestAloneItLeadsAtOnce(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cfg := Config{
			DataDir:         t.TempDir(),
			ElectionTimeout: 40 * time.Second,
		}
		ctx, cancel := context.WithTimeout(t.Context(), cfg.ElectionTimeout/2)
		defer cancel()
		for range 2 {
			s := startQuiet(ctx, t, cfg)
			_, err := s.WaitLeader(ctx)
			require.NoError(t, err)
			require.NoError(t, s.Stop(ctx))
		}
	})
}

// A busy member writes runs of versions, which etcd does not read. One that was
// stopped leaves a row for each.
func TestStoppedMemberLeavesRowsOfEtcd(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const keys, rounds = 500, 3
		members := threeMembers(t)
		for range rounds {
			txn := &pb.TxnRequest{}
			for i := range keys {
				put := &pb.PutRequest{Key: fmt.Append(nil, i)}
				txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
			}
			_, err := members[0].backend.Propose(t.Context(), state.Command{Kind: state.KindTxn, Request: txn})
			require.NoError(t, err)
		}
		rows := func(m *server) (n int) {
			db, err := bolt.Open(filepath.Join(m.cfg.DataDir, "member", "snap", "db"), 0, &bolt.Options{ReadOnly: true})
			require.NoError(t, err)
			defer db.Close()
			require.NoError(t, db.View(func(tx *bolt.Tx) error { n = tx.Bucket([]byte("key")).Stats().KeyN; return nil }))
			return n
		}
		require.NoError(t, members[1].node.Confirm(t.Context()))
		require.NoError(t, members[1].checkpointer.Save(t.Context()))
		require.NoError(t, members[0].Stop(t.Context()))
		members[1].Kill()
		require.Equal(t, keys*rounds, rows(members[0]))
		require.Less(t, rows(members[1]), keys*rounds)
	})
}

func TestSpaceWarnings(t *testing.T) {
	require.Empty(t, spaceWarnings(Config{QuotaBytes: 1000}.withDefaults(), state.Size{Live: 800}))
	got := spaceWarnings(Config{QuotaBytes: 1000, AutoCompactionRetention: "0"}.withDefaults(), state.Size{Live: 801})
	require.Len(t, got, 2)
	require.Contains(t, got[0], "801 bytes of quota-backend-bytes 1000")
	require.Contains(t, got[1], "history is compacted beyond 1048576 bytes")
}

// wildcardListener claims to listen on all addresses.
type wildcardListener struct{ net.Listener }

func (wildcardListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: 2380} }

func TestWildcardListenerAdvertisesItsInitialClusterURL(t *testing.T) {
	l := listeners{peer: []net.Listener{wildcardListener{}}}
	for initial, want := range map[string]string{"a=http://host:2380": "http://host:2380", "a=http://host:2390": "http://0.0.0.0:2380"} {
		require.Equal(t, []string{want}, l.advertisePeers(Config{Name: "a", InitialCluster: initial}.withDefaults()))
	}
	require.Equal(t, []string{"http://a:1", "http://a:0", "http://a:0"}, endpoint.Distinct([]string{"http://a:1", "http://a:1", "http://a:0", "http://a:0"}))
}
