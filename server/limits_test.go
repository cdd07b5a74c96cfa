package server_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// A crowd is a process that holds connections and does nothing with them: with both ends in one process the system's
// bound of open files would be too low.
const crowdVariable = "LATCHKEY_TEST_CROWD" // "what address number;..."

// What a connection of a crowd has done before it falls silent.
const (
	crowdGreeted   = "greeted" // HTTP/2's greetings were exchanged
	crowdGreetTLS  = "tls"     // the same, over TLS
	crowdConnected = "silent"  // nothing
	crowdHalfHello = "half"    // the first bytes of TLS
)

// crowd is the main function of the process. It ends with its standard input.
func crowd() error {
	var held, greeted []net.Conn
	for part := range strings.SplitSeq(os.Getenv(crowdVariable), ";") {
		var what, addr string
		var n int
		if _, err := fmt.Sscan(part, &what, &addr, &n); err != nil {
			return err
		}
		for range n {
			c, err := net.Dial("tcp", addr)
			if err == nil {
				c, err = behave(c, what)
			}
			if err != nil {
				return err
			}
			held = append(held, c)
			if what == crowdGreeted || what == crowdGreetTLS {
				greeted = append(greeted, c)
			}
		}
	}
	for _, c := range greeted {
		if err := awaitAck(c); err != nil {
			return err
		}
	}
	fmt.Println("ready")
	_, err := io.Copy(io.Discard, os.Stdin)
	runtime.KeepAlive(held)
	return err
}

func behave(c net.Conn, what string) (net.Conn, error) {
	switch what {
	case crowdHalfHello:
		_, err := c.Write([]byte{22, 3, 1})
		return c, err
	case crowdGreetTLS:
		c = tls.Client(c, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	case crowdConnected:
		return c, nil
	}
	if _, err := io.WriteString(c, http2.ClientPreface); err != nil {
		return nil, err
	}
	return c, http2.NewFramer(c, nil).WriteSettings()
}

// awaitAck returns when the member has greeted the connection.
func awaitAck(c net.Conn) error {
	for f := http2.NewFramer(nil, c); ; {
		frame, err := f.ReadFrame()
		if s, ok := frame.(*http2.SettingsFrame); err != nil || ok && s.IsAck() {
			return err
		}
	}
}

// gather starts a crowd and returns when it holds its connections; disperse ends it.
func gather(t testing.TB, parts ...string) (disperse func()) {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), crowdVariable+"="+strings.Join(parts, ";"))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	line, err := bufio.NewReader(out).ReadString('\n')
	disperse = func() { _ = errors.Join(in.Close(), cmd.Wait()) }
	if err != nil || line != "ready\n" {
		disperse()
		t.Fatalf("the crowd says %q: %v", line, err)
	}
	return disperse
}

// openBoth starts a member that listens with and without TLS.
func openBoth(t testing.TB) (s *server.Server, plain, secure string) {
	a := certtest.New(t)
	p := a.Issue("server")
	s, err := server.Start(t.Context(), server.Config{
		DataDir:          t.TempDir(),
		ListenClientURLs: []string{"http://127.0.0.1:0", "https://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
		ClientTLS: server.TLS{CertFile: p.Cert, KeyFile: p.Key},
	})
	require.NoError(t, err)
	t.Cleanup(s.Kill)
	<-s.Ready()
	members, err := s.Client().Members(t.Context())
	require.NoError(t, err)
	return s, hostOf(members[0].ClientURLs[0]), hostOf(members[0].ClientURLs[1])
}

// inUse is the memory that is in use, after a collection.
func inUse() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapInuse + m.StackInuse)
}

// BenchmarkIdleConnection tells what one idle connection takes of the member's memory: run it with -benchtime=5000x.
func BenchmarkIdleConnection(b *testing.B) {
	for _, what := range []string{crowdGreeted, crowdGreetTLS} {
		b.Run(what, func(b *testing.B) {
			_, plain, secure := openBoth(b)
			addr := plain
			if what == crowdGreetTLS {
				addr = secure
			}
			before := inUse()
			disperse := gather(b, fmt.Sprintf("%s %s %d", what, addr, b.N))
			b.StopTimer()
			b.ReportMetric(float64(inUse()-before)/float64(b.N), "B/conn")
			disperse()
		})
	}
}

// What is beyond a bound is refused, and everything else goes on.
func TestBounds(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var log logtest.Recorder
		c := servertest.One(t, logTo(&log), servertest.WithConfig(func(c *server.Config) {
			c.Limits = server.Limits{Connections: 3, StreamsPerConnection: 2, WatchesPerStream: 2, Watches: 3, HandshakeTimeout: 3 * time.Second}
		}))
		ctx := testContext(t)
		api := dial(t, c.Endpoints()[0])
		watch := func() func() *pb.WatchResponse {
			w, err := api.Watch(ctx)
			require.NoError(t, err)
			return func() *pb.WatchResponse {
				require.NoError(t, w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}))
				r, err := w.Recv()
				require.NoError(t, err)
				return r
			}
		}
		one := watch()
		require.False(t, one().Canceled)
		require.False(t, one().Canceled)
		r := one()
		require.True(t, r.Canceled)
		require.Equal(t, "etcdserver: too many requests", r.CancelReason)
		two := watch()
		require.False(t, two().Canceled)
		require.True(t, two().Canceled, "the member's bound")

		// Both calls that a connection may have are under way: a third waits for its client's own sake.
		soon, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		_, err := api.Put(soon, put("k", "v"))
		require.ErrorContains(t, err, "DeadlineExceeded")

		// One connection is api's. Of three more one is too many, and those that say nothing have to go.
		var silent []net.Conn
		for range 3 {
			nc, err := memnet.Dial(ctx, c.Endpoints()[0])
			require.NoError(t, err)
			defer nc.Close()
			silent = append(silent, nc)
		}
		require.NoError(t, log.Await(testContext(t), "refused a client connection: too many are open"))
		for _, nc := range silent {
			require.NoError(t, nc.SetDeadline(time.Now().Add(10*time.Second)))
			_, err := io.Copy(io.Discard, nc)
			var timeout net.Error
			require.False(t, errors.As(err, &timeout) && timeout.Timeout())
		}
		_, err = dial(t, c.Endpoints()[0]).Put(ctx, put("k", "v"))
		require.NoError(t, err)
	})
}

// A client beyond the connection limit is told so, and uses another member if it knows one.
func TestClientBeyondTheConnectionLimit(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.Limits.Connections = 4 }))
		full := c.Endpoints()[c.Leader()]
		var err error
		for i := 0; err == nil && i <= 4; i++ {
			_, err = dial(t, full).Put(ctx, put("k", "v"))
		}
		require.ErrorContains(t, err, "too many connections: the member accepts 4 (--max-connections)")

		cl := fixture.NewClient(t, append([]string{full}, c.Endpoints()...), client.Config{})
		for range 20 {
			_, err = cl.Put(ctx, "k", nil)
			require.NoError(t, err)
		}
	})
}

// The member keeps such a connection only briefly, so in real time a busy machine could miss its reason.
func TestClientWithOnlyAFullMemberNamesTheLimit(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t, func(c *server.Config) { c.Limits.Connections = 4 })
		var err error
		for i := 0; err == nil && i <= 4; i++ {
			// The member greets every 500 ms. A deadline at the same instant would end the request before its refusal.
			ctx, cancel := context.WithTimeout(t.Context(), 2750*time.Millisecond)
			_, err = m.Client().Put(ctx, "k", nil)
			cancel()
		}
		require.ErrorContains(t, err, "--max-connections")
		require.NotErrorIs(t, err, client.ErrUncertain)
	})
}

// A member lets there be so many leases; one more is refused with a reason, and there
// is room again when one ends.
func TestLeasesAreBounded(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.Limits.Leases = 3 })).Client()
		ctx := testContext(t)
		var last client.LeaseInfo
		for range 3 {
			var err error
			last, err = c.Grant(ctx, time.Minute)
			require.NoError(t, err)
		}
		_, err := c.Grant(ctx, time.Minute)
		require.ErrorContains(t, err, "too many leases")
		require.NotErrorIs(t, err, client.ErrUncertain)
		require.NoError(t, c.Revoke(ctx, last.ID))
		_, err = c.Grant(ctx, time.Minute)
		require.NoError(t, err)
	})
}

// Wrong passwords are throttled for each user name, whether or not it exists. Right ones cost nothing.
//
// Guarantee of server: Isolation of users.
func TestWrongPasswordsAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { cheap(c); server.CountLoopback(c) }))
		s := secure(t, c)
		authenticate := func(name, password string) error {
			_, err := s.auths[0].Authenticate(s.ctx, &pb.AuthenticateRequest{Name: name, Password: password})
			return err
		}
		for range 50 {
			require.NoError(t, authenticate("u", userPassword))
		}
		refused := 0
		for i := range 60 {
			err := authenticate([]string{"u", "nobody"}[i%2], fmt.Sprint("guess ", i))
			require.Error(t, err)
			if strings.Contains(err.Error(), "too many requests") {
				refused++
			}
		}
		require.Greater(t, refused, 20)
		require.ErrorContains(t, authenticate("u", userPassword), "too many requests")
		require.NoError(t, authenticate("root", rootPassword), "another user at the same address")
		_, err := s.members[0].Put(s.user, put("a", "1"))
		require.NoError(t, err, "who has a token goes on")
	})
}

func TestCallersWithoutALoginGetLittle(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(cheap))
		s, endpoint := secure(t, cluster), cluster.Endpoints()[0]
		large := put("a", strings.Repeat("v", 1<<20))
		for ctx, want := range map[context.Context]error{
			s.ctx: rpctypes.ErrGRPCUserEmpty, s.user: nil,
			metadata.AppendToOutgoingContext(s.ctx, "token", "expired.1"): rpctypes.ErrGRPCInvalidAuthToken,
		} {
			_, err := s.members[0].Put(ctx, large)
			require.ErrorIs(t, err, want)
		}

		before := server.BudgetStats(cluster.Member(0)).StreamBytes
		ctx, closePipes := context.WithCancel(s.ctx)
		open := func(conn *grpc.ClientConn) error {
			stream, err := latchkeyv1.NewPipeClient(conn).Carry(ctx)
			require.NoError(t, err)
			_, err = stream.Recv()
			return err
		}
		// A pipe counts as its connection's first user's, whether it was opened before that user's first call or after it.
		for range 20 {
			conn := server.Connect(t, endpoint)
			require.NoError(t, open(conn))
			_, err := pb.NewKVClient(conn).Range(s.user, get("a1"))
			require.NoError(t, err)
			require.NoError(t, open(conn))
		}
		guest := server.Connect(t, endpoint)
		var err error
		for i := 0; i < 20 && err == nil; i++ {
			err = open(guest)
		}
		require.Equal(t, codes.Unavailable, status.Code(err))
		require.ErrorContains(t, err, "without a login")
		watch, err := pb.NewWatchClient(guest).Watch(ctx)
		require.NoError(t, err)
		require.NoError(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}}))
		refusal, err := watch.Recv()
		require.NoError(t, err)
		require.Contains(t, refusal.CancelReason, "user name is empty")
		s.as(0, "u", userPassword)

		closePipes()
		until(t, s.ctx, "all is returned", func() bool { return server.BudgetStats(cluster.Member(0)).StreamBytes <= before })
	})
}

func TestOutdatedPasswordDoesNotBlockItsUser(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.One(t, servertest.WithConfig(func(c *server.Config) { cheap(c); server.CountLoopback(c) })))
		logIn := func(password string) error {
			_, err := s.auths[0].Authenticate(s.ctx, &pb.AuthenticateRequest{Name: "u", Password: password})
			return err
		}
		for range 30 {
			require.ErrorIs(t, logIn("outdated"), rpctypes.ErrGRPCAuthFailed)
		}
		require.NoError(t, logIn(userPassword))

		_, err := s.auths[0].UserChangePassword(s.root, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "outdated"})
		require.NoError(t, err)
		require.NoError(t, logIn("outdated"), "it is the user's password again")

		for i := 0; i < 1000 && status.Code(err) != codes.Unavailable; i++ {
			err = logIn(fmt.Sprint("guess ", i))
		}
		require.ErrorContains(t, err, "etcdserver: too many requests: too many wrong passwords from this address")
		require.Equal(t, codes.Unavailable, status.Code(err), "etcd's client keeps the watch for which it logs in")
	})
}

// addWatch adds a watch of key to a stream, and reports whether the member took it.
func addWatch(t *testing.T, stream pb.Watch_WatchClient, key string) bool {
	t.Helper()
	create := &pb.WatchCreateRequest{Key: []byte(key)}
	require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	r, err := stream.Recv()
	require.NoError(t, err)
	if r.Canceled {
		require.Equal(t, rpctypes.ErrTooManyRequests.Error(), r.CancelReason)
	}
	return !r.Canceled
}

// takeWatches opens watches until one is refused, and returns how many it got.
func takeWatches(ctx context.Context, t *testing.T, conn *grpc.ClientConn) (n int) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	require.NoError(t, err)
	for addWatch(t, stream, "a") {
		n++
	}
	return n
}

// takeLeases does the same with leases.
func takeLeases(ctx context.Context, t *testing.T, conn *grpc.ClientConn) (n int) {
	for ; ; n++ {
		if _, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600}); err != nil {
			require.ErrorContains(t, err, "too many leases")
			return n
		}
	}
}

func fewWatchesAndLeases(c *server.Config) {
	cheap(c)
	c.Limits.Watches = 20
	c.Limits.Leases = 10
}

func TestWithoutUsersClientsGetAllWatchesAndLeases(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(fewWatchesAndLeases))
		ctx, conn := testContext(t), server.Connect(t, cluster.Endpoints()[0])
		watching, leave := context.WithCancel(ctx)
		require.Equal(t, 20, takeWatches(watching, t, conn))
		require.Equal(t, 10, takeLeases(ctx, t, conn))
		leave()
		until(t, ctx, "the watches are returned", func() bool { return server.BudgetStats(cluster.Member(0)).StreamBytes == 0 })
		require.Equal(t, 20, takeWatches(ctx, t, conn))
	})
}

func TestOneUserLeavesWatchesAndLeasesForAnother(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(fewWatchesAndLeases))
		s, endpoint := secure(t, cluster), cluster.Endpoints()[0]
		require.NoError(t, server.AwaitClusterVersion(s.ctx, cluster.Member(0), 4))
		conn := server.Connect(t, endpoint)
		require.Equal(t, 16, takeWatches(s.user, t, conn))
		require.Equal(t, 8, takeLeases(s.user, t, conn))
		observing, err := v3electionpb.NewElectionClient(conn).Observe(s.user, &v3electionpb.LeaderRequest{Name: []byte("a")})
		require.NoError(t, err)
		_, err = observing.Recv()
		require.ErrorContains(t, err, "too many requests", "the election service's watches are its caller's")

		accounts := func(user, password string) []client.AccountUsage {
			c := fixture.NewClient(t, []string{endpoint}, client.Config{Username: user, Password: password})
			defer c.Close()
			st, err := c.Status(s.ctx, endpoint)
			require.NoError(t, err)
			return st.Accounts
		}
		largest := accounts("root", rootPassword)[0]
		require.Equal(t, client.AccountUsage{User: "u", MemoryBytes: largest.MemoryBytes, Watches: 16, Leases: 8, Refusals: 3}, largest)
		require.Positive(t, largest.MemoryBytes)
		require.Empty(t, accounts("u", userPassword))
		require.Contains(t, scrape(s.root, t, endpoint), `latchkey_account_leases{user="u"} 8`)
		require.Equal(t, 4, takeWatches(s.root, t, conn))

		cluster.Stop(0)
		cluster.Restart(0)
		cluster.WaitReady(0)
		s.dial(0)
		conn = server.Connect(t, cluster.Endpoints()[0])
		require.Zero(t, takeLeases(s.as(0, "u", userPassword), t, conn), "the checkpoint has the owners")
		require.Equal(t, 2, takeLeases(s.as(0, "root", rootPassword), t, conn))
	})
}

// scrape returns /metrics, with the login that ctx has for gRPC.
func scrape(ctx context.Context, t *testing.T, endpoint string) string {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+endpoint+"/metrics", nil)
	require.NoError(t, err)
	md, _ := metadata.FromOutgoingContext(ctx)
	r.Header["Authorization"] = md.Get("token")
	resp, err := server.HTTPClient().Do(r)
	require.NoError(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return string(body)
}

func TestConcurrentGrantsStayWithinTheirUsersShare(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(fewWatchesAndLeases))
		s, conn := secure(t, cluster), server.Connect(t, cluster.Endpoints()[0])
		require.NoError(t, server.AwaitClusterVersion(s.ctx, cluster.Member(0), 4))
		var burst sync.WaitGroup
		for range 100 {
			burst.Go(func() { _, _ = pb.NewLeaseClient(conn).LeaseGrant(s.user, &pb.LeaseGrantRequest{TTL: 3600}) })
		}
		burst.Wait()
		require.GreaterOrEqual(t, takeLeases(s.root, t, conn), 2)
	})
}

// The burst costs three times what the member has for calls.
func TestBurstOfWritesWaits(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(smallMemory))
		ctx, kv, value := testContext(t), dial(t, cluster.Endpoints()[0]), strings.Repeat("v", 10_000)
		var burst sync.WaitGroup
		for range 550 {
			burst.Go(func() {
				_, err := kv.Put(ctx, put("k", value))
				assert.NoError(t, err)
			})
		}
		burst.Wait()
	})
}

func smallMemory(c *server.Config) { c.Limits.ResponseBytes = 8 << 20 }

// The waiters take more than the member has for calls.
func TestWaitersForALockLeaveRoomForItsRelease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const waiters = 60
		cluster := servertest.One(t, servertest.WithConfig(smallMemory))
		ctx, conn := testContext(t), server.Connect(t, cluster.Endpoints()[0])
		locks, request := v3lockpb.NewLockClient(conn), &v3lockpb.LockRequest{Name: []byte(strings.Repeat("n", 10_000))}
		held, err := locks.Lock(ctx, request)
		require.NoError(t, err)
		waiting, leave := context.WithCancel(ctx)
		var calls sync.WaitGroup
		defer calls.Wait()
		defer leave()
		for range waiters {
			calls.Go(func() { _, _ = locks.Lock(waiting, request) })
		}
		until(t, ctx, "all wait for the lock", func() bool {
			line, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("n"), RangeEnd: []byte("o"), CountOnly: true})
			require.NoError(t, err)
			return line.Count == 1+waiters
		})
		_, err = locks.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.Key})
		require.NoError(t, err)
	})
}

// watchJSON opens a watch through the gateway, with a request of 100 kB.
func watchJSON(ctx context.Context, t *testing.T, endpoint string) {
	body := `{"create_request":{"key":"aw=="` + strings.Repeat(" ", 100_000) + `}}`
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+endpoint+"/v3/watch", strings.NewReader(body))
	require.NoError(t, err)
	resp, err := server.HTTPClient().Do(r)
	require.NoError(t, err)
	t.Cleanup(func() { _ = resp.Body.Close() })
	require.Equal(t, http.StatusOK, resp.StatusCode)
}

// The requests of the watches take more than the member has for calls.
func TestJSONWatchesLeaveRoomForCalls(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(smallMemory))
		ctx, endpoint := testContext(t), cluster.Endpoints()[0]
		watching, leave := context.WithCancel(ctx)
		for range 20 {
			watchJSON(watching, t, endpoint)
		}
		_, err := dial(t, endpoint).Put(ctx, put("k", "v"))
		require.NoError(t, err)
		leave()
		until(t, ctx, "the memory is returned", func() bool { return server.BudgetStats(cluster.Member(0)).StreamBytes == 0 })
	})
}

// connectionRig is a member that accepts 10 connections, with and without TLS, and has the users root, a, b and c.
type connectionRig struct {
	*testing.T
	log       logtest.Recorder
	authority *certtest.Authority
	host      string
	tokens    map[string]string
}

func newConnectionRig(t *testing.T) *connectionRig {
	r := &connectionRig{T: t, authority: certtest.New(t), tokens: make(map[string]string)}
	sockets := server.NewSockets(t)
	r.host = sockets.Client.Addr().String()
	cfg := server.Config{
		DataDir:             t.TempDir(),
		Sockets:             sockets,
		ListenClientURLs:    []string{"http://" + r.host, "https://" + r.host},
		AdvertiseClientURLs: []string{"http://member.invalid:2379"},
		ClientTLS:           mutual(r.authority, r.authority.Issue("member", "127.0.0.1")),
		HeartbeatInterval:   200 * time.Millisecond,
		Logger:              r.log.Logger(slog.LevelInfo),
	}
	cfg.Limits.Connections = 10
	cheap(&cfg)
	startAll(t, cfg)
	conn := r.connect()
	users, names := pb.NewAuthClient(conn), []string{"root", "a", "b", "c"}
	for _, name := range names {
		_, err := users.UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: name, Password: "p"})
		require.NoError(t, err)
	}
	_, err := users.UserGrantRole(t.Context(), &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	require.NoError(t, err)
	_, err = users.AuthEnable(t.Context(), &pb.AuthEnableRequest{})
	require.NoError(t, err)
	for _, name := range names {
		r.logIn(conn, name)
	}
	require.NoError(t, conn.Close())
	synctest.Wait()
	return r
}

func (r *connectionRig) logIn(conn *grpc.ClientConn, user string) {
	response, err := pb.NewAuthClient(conn).Authenticate(r.Context(), &pb.AuthenticateRequest{Name: user, Password: "p"})
	require.NoError(r, err)
	r.tokens[user] = response.Token
}

func (r *connectionRig) as(user string) context.Context {
	return metadata.AppendToOutgoingContext(r.Context(), "token", r.tokens[user])
}

func (r *connectionRig) connect() *grpc.ClientConn { return server.Connect(r.T, r.host) }

func (r *connectionRig) connectWithCertificate(user string) *grpc.ClientConn {
	conf := knows(r.authority, r.authority.Issue(user))
	return server.Connect(r.T, r.host, grpc.WithTransportCredentials(credentials.NewTLS(conf)))
}

func (r *connectionRig) client(user string) *client.Client {
	return fixture.NewClient(r.T, []string{r.host}, client.Config{Username: user, Password: "p", RequestTimeout: 2 * time.Second})
}

// post sends a request on a new connection, which stays open. A gRPC call arrives as one of an HTTP/2 proxy does.
func (r *connectionRig) post(user, path, body string) error {
	request, err := http.NewRequestWithContext(r.Context(), http.MethodPost, "http://"+r.host+path, strings.NewReader(body))
	require.NoError(r, err)
	request.Header.Set("Authorization", r.tokens[user])
	transport := &http.Transport{DialContext: memnet.DialContext}
	r.Cleanup(transport.CloseIdleConnections)
	if !strings.HasPrefix(path, "/v3/") {
		request.Header.Set("Content-Type", "application/grpc")
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	response, err := transport.RoundTrip(request)
	require.NoError(r, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if message := response.Header.Get("Grpc-Message"); message != "" || response.StatusCode != http.StatusOK {
		return errors.New(message + strings.ReplaceAll(string(text), `\"`, `"`))
	}
	return err
}

// emptyTxn makes a call that needs no permission.
func emptyTxn(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := pb.NewKVClient(conn).Txn(ctx, &pb.TxnRequest{})
	return err
}

// waysToConnect each make a call as a user on a new connection, and leave that open.
var waysToConnect = map[string]func(r *connectionRig, user string) error{
	"token": func(r *connectionRig, user string) error { return emptyTxn(r.as(user), r.connect()) },
	"certificate": func(r *connectionRig, user string) error {
		return emptyTxn(r.Context(), r.connectWithCertificate(user))
	},
	"password with another user's certificate": func(r *connectionRig, user string) error {
		conn := r.connectWithCertificate("a")
		r.logIn(conn, user)
		return emptyTxn(r.as(user), conn)
	},
	"pipe": func(r *connectionRig, user string) error {
		return openPipe(r.T, r.host).ask(r.as(user), &pb.TxnRequest{})
	},
	"JSON": func(r *connectionRig, user string) error { return r.post(user, "/v3/kv/txn", "{}") },
	"JSON stream": func(r *connectionRig, user string) error {
		return r.post(user, "/v3/lease/keepalive", `{"ID":1}`)
	},
	"HTTP2 proxy": func(r *connectionRig, user string) error {
		return r.post(user, pb.KV_Txn_FullMethodName, "\x00\x00\x00\x00\x00")
	},
	"client": func(r *connectionRig, user string) error {
		_, err := r.client(user).Grant(r.Context(), time.Minute)
		require.NotErrorIs(r, err, client.ErrUncertain)
		return err
	},
}

func TestConnectionsAreSharedAmongUsers(t *testing.T) {
	t.Parallel()
	for name, connect := range waysToConnect {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newConnectionRig(t)
				for range 8 {
					require.NoError(t, connect(r, "a"))
				}
				for range 3 { // the refused ones fill the member
					require.ErrorContains(t, connect(r, "a"), `user "a" holds 8:`)
				}
				require.NoError(t, r.log.Await(testContext(t), "user=a kind=connections"))
				require.NoError(t, connect(r, "b"))
				require.NoError(t, connect(r, "b"))
				err := connect(r, "c")
				require.ErrorContains(t, err, "too many connections: the member accepts 10 (--max-connections)")
				require.ErrorContains(t, err, `user "a" holds 8, user "b" holds 2:`)
				require.NoError(t, connect(r, "root"))
			})
		})
	}
}

func TestLoginAloneChargesItsConnection(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newConnectionRig(t)
		for range 6 {
			r.logIn(r.connect(), "a")
			require.NoError(t, r.post("", "/v3/auth/authenticate", `{"name":"a","password":"p"}`))
		}
		watch, err := pb.NewWatchClient(r.connect()).Watch(r.as("a"))
		require.NoError(t, err)
		_, err = watch.Recv()
		require.ErrorContains(t, err, `user "a" holds 8:`)
		require.Equal(t, codes.Unavailable, status.Code(err), "etcd's client tries again")
	})
}

// etcd's client reopens a refused watch stream at once, and logs in each time.
func TestWatchBeyondTheShareIsRefusedSlowly(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t, cheap, func(c *server.Config) { c.Limits.Connections = 10 })
		s := secure(t, c)
		var conn *grpc.ClientConn
		for range 12 {
			conn = server.Connect(t, c.Endpoints()[0])
			_ = emptyTxn(s.user, conn)
		}
		untilRefusal := func(meanwhile func()) time.Duration {
			began := time.Now()
			watch, err := pb.NewWatchClient(conn).Watch(s.user)
			require.NoError(t, err)
			synctest.Wait()
			meanwhile()
			_, err = watch.Recv()
			require.ErrorContains(t, err, "too many connections")
			return time.Since(began)
		}
		require.Equal(t, 3*time.Second, untilRefusal(func() {}))
		require.Less(t, untilRefusal(func() { c.Stop(0) }), time.Second)
	})
}

func TestConnectionWithSeveralUsersIsChargedOnce(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newConnectionRig(t)
		for range 8 {
			r.logIn(r.connect(), "a")
		}
		shared := r.connect()
		require.Equal(t, codes.ResourceExhausted, status.Code(emptyTxn(r.as("a"), shared)))
		for _, user := range []string{"b", "c", "a", "root"} {
			require.NoError(t, emptyTxn(r.as(user), shared))
		}
		require.ErrorContains(t, emptyTxn(r.as("a"), r.connect()), `user "a" holds 8, user "b" holds 1:`)
	})
}

// The clients that are refused, or never log in, reconnect whenever the member closes their connections.
func TestReconnectingClientsKeepNobodyOut(t *testing.T) {
	t.Parallel()
	leakers := []string{"a", "root", "unknown"}
	for _, leaker := range testrun.Size(leakers[:1], leakers, leakers) {
		t.Run(leaker, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newConnectionRig(t)
				for range 15 {
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
					_, _ = r.client(leaker).Grant(ctx, time.Minute)
					cancel()
				}
				for _, user := range []string{"b", "c", "root"} {
					conn := r.connect()
					r.logIn(conn, user)
					require.NoError(t, emptyTxn(r.as(user), conn), user)
					if user != leaker {
						time.Sleep(11 * time.Second)
						require.Equal(t, connectivity.Ready, conn.GetState(), "the connection lasts")
					}
				}
			})
		})
	}
}

func TestRefusedClientIsServedOnceItsUserHasRoom(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newConnectionRig(t)
		var last *grpc.ClientConn
		for range 8 {
			last = r.connect()
			r.logIn(last, "a")
		}
		refused := r.client("a")
		_, err := refused.Grant(t.Context(), time.Minute)
		require.ErrorContains(t, err, "too many connections")
		require.NoError(t, last.Close())
		_, err = refused.Grant(testContext(t), time.Minute)
		require.NoError(t, err)
	})
}

func TestRefusedClientUsesAnotherMember(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t, cheap, func(c *server.Config) { c.Limits.Connections = 10 })
		s, full := secure(t, c), c.Endpoints()[c.Leader()]
		var err error
		for range 12 {
			err = emptyTxn(s.user, server.Connect(t, full))
		}
		require.ErrorContains(t, err, "too many connections")

		cl := fixture.NewClient(t, append([]string{full}, c.Endpoints()...), client.Config{Username: "u", Password: userPassword})
		for range 20 {
			_, err = cl.Put(s.ctx, "a", nil)
			require.NoError(t, err)
			time.Sleep(time.Second)
		}
	})
}
