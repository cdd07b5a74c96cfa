package conn

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// A member at its connection limit tells only one request, which may be another caller's or the client's own.
func TestConnectionLimitExplainsLaterFailures(t *testing.T) {
	const limit = "latchkey: too many connections: the member accepts 4 (--max-connections)"
	for _, end := range []string{"accepted", "down", "expired"} {
		bubble.Test(t, func(t *testing.T) {
			var full, down atomic.Bool
			full.Store(true)
			member := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
				if full.Load() {
					return status.Error(codes.ResourceExhausted, limit)
				}
				return s.SendMsg(&pb.PutResponse{})
			}))
			l := bufconn.Listen(1 << 16)
			go func() { _ = member.Serve(l) }()
			defer member.Stop()
			dial := func(ctx context.Context, _ string) (net.Conn, error) {
				if down.Load() {
					return nil, errors.New("connection refused")
				}
				return l.DialContext(ctx)
			}
			ep, err := newEndpoint(t.Context(), Config{Dialer: dial, DialTimeout: time.Second}, "a", false)
			require.NoError(t, err)
			defer ep.close()
			var pool Pool
			pool.endpoints.Store(&[]*Endpoint{ep})
			put := func(generation uint64) (bool, error) {
				r := Request{Method: pb.KV_Put_FullMethodName, Body: &pb.PutRequest{}, generation: generation}
				return wire{}.Unary(t.Context(), ep, r, &pb.PutResponse{})
			}
			const replaced = 1 // the generation before the first connection

			_, err = put(0)
			require.ErrorContains(t, err, limit)
			sent, err := put(replaced)
			require.False(t, sent)
			require.ErrorContains(t, err, limit)
			require.EqualError(t, pool.failures(), "a: "+limit)

			switch end {
			case "accepted":
				full.Store(false)
				_, err = put(0)
				require.NoError(t, err)
			case "down":
				down.Store(true)
				ep.reset()
				synctest.Wait()
			case "expired":
				time.Sleep(time.Minute)
			}
			_, err = put(replaced)
			require.Equal(t, codes.Unavailable, status.Code(err), end)
			require.NoError(t, pool.failures(), end)
		})
	}
}
