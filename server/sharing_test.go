package server_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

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
		require.Contains(t, scrape(s.ctx, t, endpoint), `latchkey_account_leases{user="u"} 8`)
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

func scrape(ctx context.Context, t *testing.T, endpoint string) string {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+endpoint+"/metrics", nil)
	require.NoError(t, err)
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
