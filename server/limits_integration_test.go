//go:build integration

package server_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// Thousands of idle connections, and thousands that never finish their TLS handshake, keep nobody out.
func TestIdleConnectionsCostLittle(t *testing.T) {
	s, plain, secure := openBoth(t)
	before := inUse()
	var puts atomic.Int64
	stop := make(chan struct{})
	putting := make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				putting <- nil
				return
			default:
			}
			if _, err := s.Client().Put(t.Context(), "k", []byte("v")); err != nil {
				putting <- err
				return
			}
			puts.Add(1)
		}
	}()
	const idle = 2_000
	disperse := gather(t,
		fmt.Sprintf("%s %s %d", crowdGreeted, plain, idle),
		fmt.Sprintf("%s %s 1500", crowdConnected, secure), fmt.Sprintf("%s %s 1500", crowdHalfHello, secure))
	defer disperse()
	ctx := testContext(t) // from now on: on a busy machine it takes long to gather so many
	at := puts.Load()
	for _, endpoint := range []string{"http://" + plain, "https://" + secure} {
		var conf *tls.Config
		if strings.HasPrefix(endpoint, "https") {
			conf = &tls.Config{InsecureSkipVerify: true}
		}
		began := time.Now()
		c, err := client.New(client.Config{Endpoints: []string{endpoint}, TLS: conf})
		require.NoError(t, err)
		_, err = c.Put(ctx, "new", []byte("client"))
		require.NoError(t, err)
		t.Logf("a new client at %s was served after %s", endpoint, time.Since(began))
		require.NoError(t, c.Close())
	}
	close(stop)
	require.NoError(t, <-putting)
	require.Greater(t, puts.Load(), at, "puts went on")
	grown := inUse() - before
	t.Logf("%d puts meanwhile; memory in use grew by %d kB", puts.Load(), grown>>10)
	require.Less(t, grown/idle, int64(100<<10))
}

func TestClientKnowsWhatAdmissionRefused(t *testing.T) {
	cluster := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.Limits.ResponseBytes, c.MaxTxnOps = 8<<20, 1<<20 }))
	ctx, c, member := testContext(t), cluster.Client(), cluster.Member(0)
	fill := c.Txn()
	for i := range 3000 {
		fill.Then(client.OpPut(fmt.Sprint("k/", i), nil))
	}
	_, err := fill.Commit(ctx)
	require.NoError(t, err)
	write := client.OpPut("written", nil)

	costly := slices.Repeat([]client.Compare{client.ModRevision("k/", client.Prefix()).Greater(0)}, 1500)
	_, err = c.Txn().If(costly...).Then(write).Commit(ctx)
	requireNotApplied(t, err, client.ErrTooManyOps)
	_, err = c.Txn().Then(write).Else(slices.Repeat([]client.Op{client.OpTxn(nil, nil, nil)}, 100_000)...).Commit(ctx)
	requireNotApplied(t, err, client.ErrTooLarge)

	// The refusals above are slow under the race detector, and a client that has missed a health check meanwhile cannot
	// verify a new connection while the store is locked. So the burst has its own time, and a client that has just written.
	ctx = testContext(t)
	_, err = c.Put(ctx, "k/0", nil)
	require.NoError(t, err)

	// Writes that cannot be applied hold the memory of the clients' calls.
	var burst sync.WaitGroup
	value := make([]byte, 60<<10)
	outcomes := make(chan error, 200)
	server.DuringApply(member, func() {
		for i := range cap(outcomes) {
			burst.Go(func() {
				_, err := c.Put(ctx, fmt.Sprint("large/", i), value)
				outcomes <- err
			})
		}
		refused := server.BudgetStats(member).Refusals
		until(t, ctx, "a refusal", func() bool { return server.BudgetStats(member).Refusals > refused+10 })
	})
	burst.Wait()
	for range cap(outcomes) {
		require.NoError(t, <-outcomes, "the client tries again")
	}
	written, err := dial(t, cluster.Endpoints()[0]).Range(ctx, &pb.RangeRequest{Key: []byte("l"), RangeEnd: []byte("x"), KeysOnly: true})
	require.NoError(t, err)
	require.Len(t, written.Kvs, cap(outcomes))
	for _, kv := range written.Kvs {
		require.EqualValues(t, 1, kv.Version, "a refused write had no effect")
	}
	until(t, ctx, "all is returned", func() bool {
		held := server.BudgetStats(member)
		return held.CallBytes == 0 && held.Work == 0
	})
}

func requireNotApplied(t *testing.T, err, kind error) {
	t.Helper()
	require.ErrorIs(t, err, kind)
	require.NotErrorIs(t, err, client.ErrUncertain)
}

func TestUnreadStreamEndsAlone(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(smallMemory))
		conn := server.Connect(t, cluster.Endpoints()[0], grpc.WithStaticStreamWindowSize(64<<10))
		defer conn.Close()
		ctx, kv, member := testContext(t), pb.NewKVClient(conn), cluster.Member(0)
		open := func(key string) pb.Watch_WatchClient {
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			require.NoError(t, err)
			require.True(t, addWatch(t, stream, key))
			return stream
		}
		// The first 31 events take all the memory for them, and the others wait.
		unread, read, value := open("0"), open("small"), strings.Repeat("v", 1<<20)
		for i := range 34 {
			if i > 0 {
				open(fmt.Sprint(i))
			}
			_, err := kv.Put(ctx, put(fmt.Sprint(i), value))
			require.NoError(t, err)
		}
		until(t, ctx, "the oldest stream is ended", func() bool { return server.BudgetStats(member).Refusals > 0 })
		_, err := kv.Put(ctx, put("small", "v"))
		require.NoError(t, err)
		event, err := read.Recv()
		require.NoError(t, err)
		require.Len(t, event.Events, 1)

		event, err = unread.Recv()
		require.NoError(t, err)
		require.Len(t, event.Events, 1)
		_, err = unread.Recv()
		require.Equal(t, codes.Unavailable, status.Code(err), fmt.Sprint(err))
		require.ErrorContains(t, err, "does not read it")
	})
}

// Who floods a member with passwords is refused beyond a bound, and puts go on meanwhile.
func TestPasswordFlood(t *testing.T) {
	s := secure(t, servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.Auth.BcryptCost = 6 })))
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	var refused, asked atomic.Int64
	var flood sync.WaitGroup
	for i := range 300 {
		flood.Go(func() {
			for ctx.Err() == nil {
				_, err := s.auths[0].Authenticate(ctx, &pb.AuthenticateRequest{Name: fmt.Sprint("nobody", i), Password: "x"})
				asked.Add(1)
				if strings.Contains(fmt.Sprint(err), "too many logins wait") {
					refused.Add(1)
				}
			}
		})
	}
	for refused.Load() == 0 {
		require.NoError(t, s.ctx.Err())
		_, err := s.members[0].Put(s.user, put("a", "during"))
		require.NoError(t, err)
	}
	for range 100 {
		_, err := s.members[0].Put(s.user, put("a", "during"))
		require.NoError(t, err)
	}
	cancel()
	flood.Wait()
	t.Logf("%d of %d refused", refused.Load(), asked.Load())
}
