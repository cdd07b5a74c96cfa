package server_test

import (
	"context"
	"flag"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func pipedPut(t testing.TB, id uint64, key string) *latchkeyv1.Request {
	body, err := proto.Marshal(&pb.PutRequest{Key: []byte(key)})
	require.NoError(t, err)
	return &latchkeyv1.Request{Id: id, Method: latchkeyv1.Method_METHOD_PUT, Body: body}
}

// responses receives n responses, by id.
func (p *pipe) responses(n int) map[uint64]*latchkeyv1.Response {
	all := make(map[uint64]*latchkeyv1.Response)
	for len(all) < n {
		m, err := p.stream.Recv()
		require.NoError(p, err)
		for _, r := range m.Responses {
			require.NotContains(p, all, r.Id)
			all[r.Id] = r
		}
	}
	return all
}

func TestPipeProtocol(t *testing.T) {
	t.Parallel()
	// A put of the key "stuck" waits until its client gives up.
	open := func(t *testing.T) (*pipe, <-chan struct{}) {
		cancelled := make(chan struct{}, 10)
		stuck := func(ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if put, ok := r.(*pb.PutRequest); ok && string(put.Key) == "stuck" {
				<-ctx.Done()
				cancelled <- struct{}{}
				return nil, ctx.Err()
			}
			return next(ctx, r)
		}
		endpoint := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.Limits.StreamsPerConnection, c.Extensions.UnaryInterceptors = 2, []grpc.UnaryServerInterceptor{stuck}
		})).Endpoints()[0]
		return openPipe(t, endpoint), cancelled
	}
	send := func(p *pipe, requests ...*latchkeyv1.Request) {
		require.NoError(p, p.stream.Send(&latchkeyv1.Requests{Requests: requests}))
	}

	t.Run("what cannot be served is reported as unserved", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			p, cancelled := open(t)
			send(p, pipedPut(t, 1, "stuck"), pipedPut(t, 2, "stuck"), pipedPut(t, 3, "k"), &latchkeyv1.Request{Id: 4, Method: 99})
			got := p.responses(2)
			require.True(t, got[3].Unserved && got[4].Unserved)
			require.EqualValues(t, codes.Unavailable, got[3].Code)
			require.EqualValues(t, codes.Unimplemented, got[4].Code)

			require.NoError(t, p.stream.Send(&latchkeyv1.Requests{Cancelled: []uint64{1, 2, 77}}))
			<-cancelled
			<-cancelled
			require.NoError(t, p.stream.CloseSend())
			_, err := p.stream.Recv()
			require.Equal(t, io.EOF, err, "cancelled requests get no response")
		})
	})
	t.Run("what was sent before the client closed its side is answered", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			p, _ := open(t)
			send(p, pipedPut(t, 1, "k"), &latchkeyv1.Request{Id: 2, Method: latchkeyv1.Method_METHOD_PUT, Body: []byte{0xff}})
			require.NoError(t, p.stream.CloseSend())
			got := p.responses(2)
			require.EqualValues(t, codes.OK, got[1].Code)
			require.EqualValues(t, codes.Internal, got[2].Code)
			_, err := p.stream.Recv()
			require.Equal(t, io.EOF, err)
		})
	})
	t.Run("an id that is in flight ends the pipe and its calls", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			p, cancelled := open(t)
			send(p, pipedPut(t, 1, "stuck"), pipedPut(t, 1, "k"))
			_, err := p.stream.Recv()
			require.Equal(t, codes.Internal, status.Code(err))
			<-cancelled
		})
	})
}

// FuzzPipe: whatever a request holds, it gets one response and the member goes on.
func FuzzPipe(f *testing.F) {
	txn, err := proto.Marshal(&pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("k")}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k")}}}, {}},
	})
	require.NoError(f, err)
	for method := range int32(10) {
		f.Add(method, pipedPut(f, 1, "k").Body)
		f.Add(method, txn)
	}
	check := func(t *testing.T, endpoint string, method int32, body []byte) {
		p := openPipe(t, endpoint)
		fuzzed := &latchkeyv1.Request{Id: 1, Method: latchkeyv1.Method(method), Body: body}
		require.NoError(t, p.stream.Send(&latchkeyv1.Requests{Requests: []*latchkeyv1.Request{fuzzed, pipedPut(t, 2, "k")}}))
		require.Zero(t, p.responses(2)[2].Code)
	}
	if flag.Lookup("test.fuzz").Value.String() != "" { // a member for each input would slow the search down
		endpoint := servertest.One(f).Endpoints()[0]
		f.Fuzz(func(t *testing.T, method int32, body []byte) { check(t, endpoint, method, body) })
		return
	}
	f.Fuzz(func(t *testing.T, method int32, body []byte) {
		bubble.Test(t, func(t *testing.T) { check(t, servertest.One(t).Endpoints()[0], method, body) })
	})
}
