package server

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// This file has the helpers that several subjects of package server use. The exported ones also serve server_test.

// NewSockets returns a member's listeners, which are in memory inside of bubble.Test.
func NewSockets(t *testing.T) Sockets {
	return Sockets{Client: memnet.Listen(t), Peer: memnet.Listen(t)}
}

// ListenAgain returns listeners at the addresses of a member that has ended.
func ListenAgain(t *testing.T, old Sockets) Sockets {
	t.Helper()
	clients, err := memnet.ListenAt(old.Client.Addr().String())
	require.NoError(t, err)
	peers, err := memnet.ListenAt(old.Peer.Addr().String())
	require.NoError(t, err)
	return Sockets{Client: clients, Peer: peers}
}

// Connect returns a gRPC connection, which is closed with the test. It has no TLS unless opts say so.
func Connect(t *testing.T, addr string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	defaults := []grpc.DialOption{grpc.WithContextDialer(memnet.Dial), grpc.WithTransportCredentials(insecure.NewCredentials())}
	conn, err := grpc.NewClient("passthrough:///"+addr, append(defaults, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// HTTPClient returns a client that keeps no connection open.
func HTTPClient() *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: memnet.DialContext, DisableKeepAlives: true}}
}

// VirtualUnlessTagged runs f in a bubble, or with the build tag integration in real time over TCP. It is for a test that
// proves more there: it measures time, its writers need not pause, or it restarts an emptied member. In memory such a
// member is given Config.Sockets, with which it waits less for its peers.
func VirtualUnlessTagged(t *testing.T, f func(*testing.T)) {
	if testrun.RealTime() {
		f(t)
		return
	}
	bubble.Test(t, f)
}

// Pace is called in round n of a loop that would otherwise stop a bubble's clock. It pauses only between bursts, so that
// what one round sets off overlaps with the next rounds. The real clock advances without a pause.
func Pace(t *testing.T, n int) {
	const burst = 7
	endsBurst := n%burst == burst-1
	if endsBurst && bubble.Contains(t) {
		Elapse(t, 100*time.Millisecond)
	}
}

// startQuiet starts a member that is killed with the test, on new sockets unless cfg has some. The errors that the
// test provokes are not logged. The tests of package server cannot use servertest, which imports this package.
func startQuiet(ctx context.Context, t *testing.T, cfg Config) *server {
	t.Helper()
	if cfg.Sockets == (Sockets{}) {
		cfg.Sockets = NewSockets(t)
	}
	cfg.Logger = slog.New(slog.DiscardHandler)
	m, err := start(ctx, cfg)
	require.NoError(t, err)
	t.Cleanup(m.Kill)
	return m
}

// PassRevisionEpoch moves a bubble's clock past the date from which recoveries count revisions and terms. Before that date
// they would ignore the clock. Call it before anything sets a timer. The real clock is past that date.
func PassRevisionEpoch(t *testing.T) {
	if bubble.Contains(t) {
		Elapse(t, time.Until(time.Date(2026, time.June, 1, 0, 0, 0, 0, time.UTC)))
	}
}

// Elapse lets d pass on a bubble's clock. It fails a test in real time, which must wait for an event instead.
func Elapse(t *testing.T, d time.Duration) {
	t.Helper()
	require.True(t, bubble.Contains(t), "Elapse needs virtual time")
	backoff.Sleep(t.Context(), d)
}

// threeMembers starts a cluster whose members' insides the test can reach.
func threeMembers(t *testing.T, change ...func(i int, cfg *Config)) []*server {
	t.Helper()
	var configs []Config
	var initial []string
	for i := range 3 {
		cfg := Config{Name: fmt.Sprint("m", i), DataDir: filepath.Join(t.TempDir(), "data"), Sockets: NewSockets(t)}
		for _, f := range change {
			f(i, &cfg)
		}
		initial = append(initial, fmt.Sprintf("%s=http://%s", cfg.Name, cfg.Sockets.Peer.Addr()))
		configs = append(configs, cfg)
	}
	var members []*server
	for _, cfg := range configs {
		cfg.InitialCluster = strings.Join(initial, ",")
		members = append(members, startQuiet(t.Context(), t, cfg))
	}
	for _, m := range members {
		<-m.Ready()
	}
	return members
}

func leaderOf(t *testing.T, members []*server) (leader int) {
	t.Helper()
	id, err := members[0].WaitLeader(t.Context())
	require.NoError(t, err)
	for i, m := range members {
		if m.ID() == id {
			return i
		}
	}
	t.Fatal("the leader is no member")
	return -1
}

// grantMany grants leases with a key each, through many callers at once.
func grantMany(t *testing.T, ctx context.Context, m *server, leases int, ttl int64) {
	t.Helper()
	const callers = 256
	var wg sync.WaitGroup
	for c := range callers {
		wg.Go(func() {
			for i := c; i < leases; i += callers {
				id := int64(i + 1)
				_, err := m.backend.Propose(ctx, state.Command{Kind: state.KindLeaseGrant, Request: &pb.LeaseGrantRequest{ID: id, TTL: ttl}})
				if err == nil {
					put := &pb.PutRequest{Key: fmt.Appendf(nil, "lease/%06d", i), Lease: id}
					_, err = m.backend.Propose(ctx, state.Command{Kind: state.KindPut, Request: put})
				}
				if err != nil {
					t.Errorf("lease %d: %v", i, err)
					return
				}
			}
		})
	}
	wg.Wait()
	require.False(t, t.Failed())
}

// skewedClock is the members' time, which a test can move forward.
type skewedClock struct{ ahead atomic.Int64 }

func (c *skewedClock) skip(d time.Duration) { c.ahead.Add(int64(d)) }

func (c *skewedClock) install(_ int, cfg *Config) {
	cfg.now = func() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }
	cfg.Checks.slowDisk, cfg.Checks.StallTimeout = time.Hour, time.Hour // a skip may fall into a WAL write
}

// until returns once a condition holds that nothing signals.
func until(ctx context.Context, t *testing.T, what string, holds func() bool) {
	t.Helper()
	for !holds() {
		require.True(t, backoff.Sleep(ctx, 5*time.Millisecond), "timed out before %s", what)
	}
}

const needle = "a value that the disk will change"

// corruptCheckpoint changes one byte of the value needle in the checkpoint of a running member.
func corruptCheckpoint(ctx context.Context, t *testing.T, m *server) {
	t.Helper()
	require.NoError(t, putOn(ctx, m, "needle", needle))
	require.NoError(t, putOn(ctx, m, "filler", string(make([]byte, 100<<10)))) // so that later saves write other pages
	require.NoError(t, m.checkpointer.Save(ctx))
	path := filepath.Join(m.cfg.DataDir, "member", "snap", "db")
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	require.NoError(t, err)
	for at := range content {
		if bytes.HasPrefix(content[at:], []byte(needle)) {
			_, err = f.WriteAt([]byte("A"), int64(at))
			require.NoError(t, err)
		}
	}
	require.NoError(t, f.Close())
}

func soleMember(ctx context.Context, t *testing.T, cfg Config) *server {
	t.Helper()
	m := startQuiet(ctx, t, cfg)
	<-m.Ready()
	return m
}

// addLearner starts a learner of the cluster of m, and returns once it has joined.
func addLearner(ctx context.Context, t *testing.T, m *server, change func(*Config)) *server {
	t.Helper()
	sockets := NewSockets(t)
	url := "http://" + sockets.Peer.Addr().String()
	cfg := Config{
		Name: "learner", DataDir: t.TempDir(), InitialCluster: m.Cluster() + ",learner=" + url, InitialClusterState: "existing",
		Sockets: sockets,
	}
	change(&cfg)
	_, _, err := m.cluster.AddMember(ctx, []string{url}, true)
	require.NoError(t, err)
	learner := startQuiet(ctx, t, cfg)
	select {
	case <-learner.Ready():
	case <-learner.Done():
		t.Fatal(learner.Err())
	case <-ctx.Done():
		t.Fatal("the learner does not join")
	}
	return learner
}

func connectTo(t *testing.T, m *server) *grpc.ClientConn {
	return Connect(t, m.listeners.client[0].Addr().String(), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
}

func httpGet(t *testing.T, ctx context.Context, m *server, path string) (code int, body string) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.listeners.client[0].Addr().String()+path, nil)
	require.NoError(t, err)
	resp, err := HTTPClient().Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return resp.StatusCode, string(text)
}

func boundedContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func putOn(ctx context.Context, m *server, key, value string) error {
	_, err := m.backend.Propose(ctx, state.Command{
		Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte(key), Value: []byte(value)},
	})
	return err
}

// syncFiles is the operating system's file system, with something before each
// sync of a file, which may fail it.
type syncFiles struct {
	disk.FS
	before func() error
}

func (f syncFiles) Create(name string) (disk.File, error) {
	file, err := f.FS.Create(name)
	return syncFile{file, f.before}, err
}

func (f syncFiles) Open(name string) (disk.File, error) {
	file, err := f.FS.Open(name)
	return syncFile{file, f.before}, err
}

type syncFile struct {
	disk.File
	before func() error
}

func (f syncFile) Sync() error {
	if err := f.before(); err != nil {
		return err
	}
	return f.File.Sync()
}
