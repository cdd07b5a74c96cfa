package conn

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// These tests and those in transport_test.go pin the behavior of grpc-go that the client relies on and that grpc-go does
// not promise.

const review = "grpc-go has changed: review "

func putOnce(t *testing.T, ep *Endpoint) (sent bool, err error) {
	put := Request{Method: pb.KV_Put_FullMethodName, Body: &pb.PutRequest{}, Once: true}
	return wire{}.Unary(t.Context(), ep, put, &pb.PutResponse{})
}

// Without the name, such a reset would pass for a refusal by the member, which has then not applied the write.
func TestGRPCNamesAResetThatItReportsAsResourceExhausted(t *testing.T) {
	for _, code := range []http2.ErrCode{http2.ErrCodeEnhanceYourCalm, http2.ErrCodeFlowControl} {
		bubble.Test(t, func(t *testing.T) {
			ep := endpointOf(t, func(f *http2.Framer, stream uint32) error { return f.WriteRSTStream(stream, code) })
			_, err := putOnce(t, ep)
			require.Equal(t, codes.ResourceExhausted, status.Code(err), review+"client's judgeCode")
			require.ErrorContains(t, err, "RST_STREAM", review+"client's judgeSize")
		})
	}
}

func TestAWriteThatGoAwayIncludesIsUncertainIfTheConnectionEnds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var deliveries atomic.Int64
		ep := endpointOf(t, func(f *http2.Framer, stream uint32) error {
			deliveries.Add(1)
			return errors.Join(f.WriteGoAway(stream, http2.ErrCodeNo, nil), io.EOF) // an error closes the connection
		})
		sent, err := putOnce(t, ep)
		require.Equal(t, codes.Unavailable, status.Code(err), review+"client's judgeCode")
		require.True(t, sent, review+"errGoneAway, and the peer in wire.Unary")
		require.EqualValues(t, 1, deliveries.Load(), review+"noReplay")
	})
}

func TestGRPCGivesAFailedDialsReasonAndNoPeer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dial := func(context.Context, string) (net.Conn, error) { return nil, errors.New("no route") }
		ep, err := newEndpoint(t.Context(), Config{Dialer: dial, DialTimeout: time.Second}, "a", false)
		require.NoError(t, err)
		defer ep.close()
		sent, err := putOnce(t, ep)
		require.False(t, sent, review+"the peer in wire.Unary")
		require.Equal(t, "no route", plainFailure(status.Convert(err).Message()), review+"plainFailure")
	})
}
