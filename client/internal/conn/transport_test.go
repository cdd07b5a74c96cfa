package conn

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

// goAway responds to the first request with a GOAWAY that declares it unprocessed, as nginx does after 1,000 requests.
func goAway(f *http2.Framer, _ uint32) error { return f.WriteGoAway(0, http2.ErrCodeNo, nil) }

func serveFrames(c net.Conn, respond func(f *http2.Framer, stream uint32) error) {
	defer func() { _ = c.Close() }()
	framer := http2.NewFramer(c, c)
	_, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface)))
	if err == nil {
		err = framer.WriteSettings()
	}
	for err == nil {
		var frame http2.Frame
		frame, err = framer.ReadFrame()
		if data, ok := frame.(*http2.DataFrame); ok && data.StreamEnded() {
			err = respond(framer, data.StreamID)
		}
	}
}

// endpointOf returns a connected endpoint whose server responds to each complete request with respond.
func endpointOf(t *testing.T, respond func(f *http2.Framer, stream uint32) error) *Endpoint {
	l := bufconn.Listen(1 << 16)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go serveFrames(c, respond)
		}
	}()
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
	ep, err := newEndpoint(t.Context(), Config{Dialer: dial, DialTimeout: time.Second}, "a", false)
	require.NoError(t, err)
	t.Cleanup(ep.close)
	ep.conn.Load().Connect()
	synctest.Wait()
	return ep
}

func TestARefusedWriteIsNotSentAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var deliveries atomic.Int64
		ep := endpointOf(t, func(f *http2.Framer, stream uint32) error {
			deliveries.Add(1)
			return f.WriteRSTStream(stream, http2.ErrCodeRefusedStream)
		})
		for _, size := range []int{0, 100, 32 << 10} {
			put := Request{Method: pb.KV_Put_FullMethodName, Body: &pb.PutRequest{Value: make([]byte, size)}, Once: true}
			sent, err := wire{}.Unary(t.Context(), ep, put, &pb.PutResponse{})
			require.ErrorContains(t, err, "REFUSED_STREAM")
			require.True(t, sent)
			require.EqualValues(t, 1, deliveries.Swap(0))
		}
	})
}

func TestAnUnprocessedStreamIsNotReopened(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var deliveries atomic.Int64
		ep := endpointOf(t, func(f *http2.Framer, stream uint32) error {
			deliveries.Add(1)
			return goAway(f, stream)
		})
		stream, err := wire{}.Stream(t.Context(), ep, &pb.Lease_ServiceDesc.Streams[0], pb.Lease_LeaseKeepAlive_FullMethodName)
		require.NoError(t, err)
		require.NoError(t, stream.SendMsg(&pb.LeaseKeepAliveRequest{ID: 1}))
		require.NoError(t, stream.CloseSend())
		require.ErrorIs(t, stream.RecvMsg(&pb.LeaseKeepAliveResponse{}), errGoneAway)
		require.EqualValues(t, 1, deliveries.Load())
	})
}

func TestARefusedSnapshotIsRequestedAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var deliveries atomic.Int64
		ep := endpointOf(t, func(f *http2.Framer, stream uint32) error {
			deliveries.Add(1)
			return f.WriteRSTStream(stream, http2.ErrCodeRefusedStream)
		})
		stream, err := wire{}.Stream(t.Context(), ep, &pb.Maintenance_ServiceDesc.Streams[0], pb.Maintenance_Snapshot_FullMethodName)
		require.NoError(t, err)
		require.NoError(t, stream.SendMsg(&pb.SnapshotRequest{}))
		require.ErrorContains(t, stream.RecvMsg(&pb.SnapshotResponse{}), "REFUSED_STREAM")
		require.EqualValues(t, 2, deliveries.Load())
	})
}

func TestAWriteThatGoAwayExcludesIsNotUncertain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ep := endpointOf(t, goAway)
		put := Request{Method: pb.KV_Put_FullMethodName, Body: &pb.PutRequest{}, Once: true, generation: ep.generation.Load()}
		sent, err := wire{}.Unary(t.Context(), ep, put, &pb.PutResponse{})
		require.ErrorIs(t, err, errGoneAway)
		require.False(t, sent)
	})
}

func TestAnUnprocessedRequestIsNotSentOnAnUnverifiedConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ep := endpointOf(t, goAway)
		put := Request{Method: pb.KV_Put_FullMethodName, Body: &pb.PutRequest{}, generation: ep.generation.Load()}
		sent, err := wire{}.Unary(t.Context(), ep, put, &pb.PutResponse{})
		require.ErrorIs(t, err, errReplaced)
		require.False(t, sent)
	})
}

func TestAProxysSizeLimitIsNamed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var header bytes.Buffer
		require.NoError(t, hpack.NewEncoder(&header).WriteField(hpack.HeaderField{Name: ":status", Value: "413"}))
		ep := endpointOf(t, func(f *http2.Framer, stream uint32) error {
			return f.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: header.Bytes(), EndHeaders: true, EndStream: true})
		})
		put := Request{Method: pb.KV_Put_FullMethodName, Body: &pb.PutRequest{}, Once: true}
		_, err := wire{}.Unary(t.Context(), ep, put, &pb.PutResponse{})
		require.ErrorIs(t, err, errProxySize)
	})
}

func TestRenewalsThroughEtcdsProxyAreLoggedOnce(t *testing.T) {
	for etcdProxy, want := range map[bool]int{false: 0, true: 1} {
		bubble.Test(t, func(t *testing.T) {
			var log logtest.Recorder
			p := &Pool{cfg: Config{Logger: log.Logger(slog.LevelInfo)}, transport: wire{}}
			p.identity = &identity{pool: p}
			ep := endpointOf(t, goAway)
			p.identity.confirm(knowledge{}, observation{ep: ep, generation: ep.generation.Load(), etcdProxy: etcdProxy})
			for range 2 {
				_, err := p.Stream(t.Context(), ep, &pb.Lease_ServiceDesc.Streams[0], pb.Lease_LeaseKeepAlive_FullMethodName)
				require.NoError(t, err)
			}
			require.Equal(t, want, strings.Count(log.String(), "grpc-proxy"))
		})
	}
}
