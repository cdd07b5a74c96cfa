package server_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

const notJoined = "etcdserver: no leader: the member has not joined its cluster since it started"

// requestHTTP makes a request over HTTP/1 or HTTP/2; one with a body is a POST.
func requestHTTP(t *testing.T, http2 bool, url, body string) (code int, response string) {
	t.Helper()
	method, protocols := http.MethodGet, new(http.Protocols)
	if body != "" {
		method = http.MethodPost
	}
	protocols.SetHTTP1(!http2)
	protocols.SetUnencryptedHTTP2(http2)
	transport := &http.Transport{DialContext: memnet.DialContext, Protocols: protocols}
	defer transport.CloseIdleConnections()
	r, err := http.NewRequestWithContext(testContext(t), method, url, strings.NewReader(body))
	require.NoError(t, err)
	resp, err := transport.RoundTrip(r)
	require.NoError(t, err)
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return resp.StatusCode, string(b)
}

// requireOnlyProbes checks a member that serves no client. It returns a gRPC connection that has been held for seconds.
func requireOnlyProbes(t *testing.T, endpoint string) *grpc.ClientConn {
	t.Helper()
	conn := server.Connect(t, endpoint)
	conn.Connect()
	for _, http2 := range []bool{false, true} {
		for path, want := range map[string]int{
			"/livez": 200, "/health?serializable=true": 200, "/metrics": 200, "/readyz": 503, "/health": 503, "/version": 503,
		} {
			code, body := requestHTTP(t, http2, "http://"+endpoint+path, "")
			require.Equal(t, want, code, "%s: %s", path, body)
		}
	}
	_, metrics := requestHTTP(t, false, "http://"+endpoint+"/metrics", "")
	require.Contains(t, metrics, "\nlatchkey_joined 0\n")
	require.Contains(t, metrics, "\netcd_server_has_leader 0\n")
	code, body := requestHTTP(t, false, "http://"+endpoint+"/v3/kv/range", `{"key":"aw==","serializable":true}`)
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, body, notJoined)
	require.NotEqual(t, connectivity.Ready, conn.GetState(), "a client with other endpoints would send its calls here")
	return conn
}

func TestProbesRespondWhileTheDataLoads(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		l := memnet.Listen(t)
		own := "http://" + l.Addr().String() + "/own"
		cfg := server.Config{DataDir: t.TempDir(), Sockets: server.Sockets{Client: l, Peer: memnet.Listen(t)}}
		cfg.Extensions.HTTPHandlers = map[string]http.Handler{"/own": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
		var held *grpc.ClientConn
		server.DuringLoad(&cfg, func() {
			held = requireOnlyProbes(t, l.Addr().String())
			code, _ := requestHTTP(t, false, own, "")
			require.Equal(t, http.StatusServiceUnavailable, code)
		})
		s, err := server.Start(testContext(t), cfg)
		require.NoError(t, err)
		defer s.Kill()
		code, _ := requestHTTP(t, false, own, "")
		require.Equal(t, http.StatusOK, code)
		_, err = pb.NewKVClient(held).Put(testContext(t), put("k", "v"), grpc.WaitForReady(true))
		require.NoError(t, err)
	})
}

// A new member that has not got the cluster's data shows its empty store to no client, and to no operator.
func TestMemberWithoutDataServesNoClient(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, c := testContext(t), servertest.One(t)
		putOn(t, c.Member(0), "k")
		i := c.Announce(true)
		server.DuringLoad(c.Config(i), func() { c.Kill(0) })
		m, err := c.Start(i)
		require.NoError(t, err)
		held := requireOnlyProbes(t, c.Endpoints()[i])
		brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err = m.Client().Snapshot(brief, io.Discard)
		require.ErrorIs(t, err, context.DeadlineExceeded)

		c.Restart(0)
		r, err := pb.NewKVClient(held).Range(ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: true}, grpc.WaitForReady(true))
		require.NoError(t, err)
		require.EqualValues(t, 1, r.Count, "its first response has the data")
	})
}

func TestMemberWithoutQuorumServesOnlyOperators(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, c := testContext(t), servertest.New(t, 2)
		revision := putOn(t, c.Member(0), "k")
		c.Kill(1)
		c.Stop(0)
		survivor, err := c.Start(0)
		require.NoError(t, err)
		m := dial(t, c.Endpoints()[0])

		status, err := m.Status(ctx, &pb.StatusRequest{}, grpc.WaitForReady(true))
		require.NoError(t, err)
		require.Equal(t, revision, status.Header.Revision)
		members, err := m.MemberList(ctx, &pb.MemberListRequest{})
		require.NoError(t, err)
		require.Len(t, members.Members, 2)
		local := &pb.RangeRequest{Key: []byte("k"), Serializable: true}
		r, err := m.Range(metadata.AppendToOutgoingContext(ctx, latchkeyv1.Inspect, "true"), local)
		require.NoError(t, err)
		require.EqualValues(t, 1, r.Count)
		var snapshot bytes.Buffer
		_, err = survivor.Client().Snapshot(ctx, &snapshot)
		require.NoError(t, err)
		info, err := server.WriteSnapshot(t.TempDir()+"/backup.db", func(w io.Writer) error {
			_, err := snapshot.WriteTo(w)
			return err
		})
		require.NoError(t, err)
		require.Equal(t, 1, info.Keys)

		p := openPipe(t, c.Endpoints()[0])
		require.ErrorContains(t, p.same(ctx, m, local), notJoined)
		require.ErrorContains(t, p.same(ctx, m, put("k", "v")), notJoined)
		watch, err := m.Watch(ctx)
		require.NoError(t, err)
		require.Equal(t, "Unavailable "+notJoined, watcher{t, watch}.recv())
		_, err = m.Put(metadata.AppendToOutgoingContext(ctx, "client-api-version", "3.7"), put("k", "v"))
		require.Equal(t, "Unavailable there is no connection available", tell(nil, err), "which etcd's client repeats elsewhere")

		c.Restart(1)
		c.WaitReady(0)
		require.NoError(t, p.same(ctx, m, local))
	})
}

// Calls and streams that begin during an election are served when it ends.
func TestShortElectionFailsNoCall(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		// With one of two members down the election lasts until it returns, which takes far less than three such timeouts.
		c := servertest.New(t, 2, servertest.WithConfig(func(c *server.Config) { c.ElectionTimeout = 2 * time.Second }))
		ctx, leader := metadata.AppendToOutgoingContext(testContext(t), "hasleader", "true"), c.Leader()
		m := dial(t, c.Endpoints()[1-leader])
		lease, err := m.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
		require.NoError(t, err)
		c.Kill(leader)
		server.AwaitLossOfLeader(c.Member(1 - leader))

		watch, err := m.Watch(ctx)
		require.NoError(t, err)
		watcher{t, watch}.create(&pb.WatchCreateRequest{Key: []byte("other")})
		renewals, err := m.LeaseKeepAlive(ctx)
		require.NoError(t, err)
		require.NoError(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease.ID}))
		wrote := make(chan error, 1)
		go func() {
			_, err := m.Put(ctx, put("k", "v"))
			wrote <- err
		}()
		c.Restart(leader)

		require.NoError(t, <-wrote)
		require.Contains(t, watcher{t, watch}.recv(), "created:true")
		renewed, err := renewals.Recv()
		require.NoError(t, err)
		require.EqualValues(t, 600, renewed.TTL)
	})
}
