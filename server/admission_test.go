package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func requireNotApplied(t *testing.T, err, kind error) {
	t.Helper()
	require.ErrorIs(t, err, kind)
	require.NotErrorIs(t, err, client.ErrUncertain)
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

func TestCallersWithoutALoginGetLittle(t *testing.T) {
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
		conn := dialPlain(t, endpoint)
		require.NoError(t, open(conn))
		_, err := pb.NewKVClient(conn).Range(s.user, get("a1"))
		require.NoError(t, err)
		require.NoError(t, open(conn))
	}
	guest := dialPlain(t, endpoint)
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
}

// payloads is a stats handler that notes the types of the messages that it sees.
type payloads struct {
	seen sync.Map
}

func (*payloads) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*payloads) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*payloads) HandleConn(context.Context, stats.ConnStats)                       {}

func (p *payloads) HandleRPC(_ context.Context, s stats.RPCStats) {
	switch event := s.(type) {
	case *stats.InPayload:
		p.seen.Store(fmt.Sprintf("%T", event.Payload), true)
	case *stats.OutPayload:
		p.seen.Store(fmt.Sprintf("%T", event.Payload), true)
		if event.CompressedLength != event.Length {
			p.seen.Store("compressed response", true)
		}
	}
}

type notedStream struct {
	grpc.ServerStream
	*payloads
}

func (s notedStream) RecvMsg(m any) error {
	s.seen.Store(fmt.Sprintf("intercepted %T", m), true)
	return s.ServerStream.RecvMsg(m)
}

func TestExtensionsSeeTheMessagesThemselves(t *testing.T) {
	p := new(payloads)
	cluster := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
		c.Extensions.StatsHandler = p
		c.Extensions.StreamInterceptors = []grpc.StreamServerInterceptor{
			func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
				return next(srv, notedStream{s, p})
			},
		}
	}))
	ctx, kv := testContext(t), dial(t, cluster.Endpoints()[0])
	_, err := kv.Put(ctx, put("k", "v"), grpc.UseCompressor("gzip"))
	require.NoError(t, err)
	stream, err := kv.RangeStream(ctx, get("k"), grpc.UseCompressor("gzip"))
	require.NoError(t, err)
	_, err = stream.Recv()
	require.NoError(t, err)
	cluster.Stop(0)
	for _, name := range []string{"*etcdserverpb.PutRequest", "*etcdserverpb.PutResponse", "intercepted *etcdserverpb.RangeRequest"} {
		_, seen := p.seen.Load(name)
		require.True(t, seen, name)
	}
	_, compressed := p.seen.Load("compressed response")
	require.False(t, compressed, "its memory would be returned before it is written")
}
