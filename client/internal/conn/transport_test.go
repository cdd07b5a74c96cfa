package conn

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/internal/bubble"
)

// goAway responds to the first request with a GOAWAY that declares it unprocessed, as nginx does after 1,000 requests.
func goAway(c net.Conn) {
	defer func() { _ = c.Close() }()
	framer := http2.NewFramer(c, c)
	_, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface)))
	if err == nil {
		err = framer.WriteSettings()
	}
	for err == nil {
		var frame http2.Frame
		frame, err = framer.ReadFrame()
		if _, ok := frame.(*http2.HeadersFrame); ok {
			err = framer.WriteGoAway(0, http2.ErrCodeNo, nil)
		}
	}
}

func TestAnUnprocessedRequestIsNotSentOnAnUnverifiedConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := bufconn.Listen(1 << 16)
		defer func() { _ = l.Close() }()
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go goAway(c)
			}
		}()
		dial := func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
		ep, err := newEndpoint(t.Context(), Config{Dialer: dial, DialTimeout: time.Second}, "a", false)
		require.NoError(t, err)
		defer ep.close()
		ep.conn.Load().Connect()
		synctest.Wait()
		put := Request{Method: pb.KV_Put_FullMethodName, Body: &pb.PutRequest{}, generation: ep.generation.Load()}
		sent, err := wire{}.Unary(t.Context(), ep, put, &pb.PutResponse{})
		require.ErrorIs(t, err, errReplaced)
		require.False(t, sent)
	})
}
