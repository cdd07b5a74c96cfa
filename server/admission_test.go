package server_test

import (
	"context"
	"fmt"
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
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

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
	bubble.Test(t, func(t *testing.T) {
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
	})
}
