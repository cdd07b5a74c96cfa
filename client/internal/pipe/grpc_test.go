package pipe

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// These tests pin the behavior of grpc-go that this package relies on and that grpc-go does not promise.

const review = "grpc-go has changed: review "

// refusingServer accepts pipes, and resets each with REFUSED_STREAM at its first request.
type refusingServer struct {
	window     uint32 // for each stream's requests
	deliveries atomic.Int64
}

func (s *refusingServer) serve(c net.Conn) {
	defer func() { _ = c.Close() }()
	framer := http2.NewFramer(c, c)
	_, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface)))
	if err == nil {
		err = framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: s.window})
	}
	for err == nil {
		var frame http2.Frame
		frame, err = framer.ReadFrame()
		switch frame := frame.(type) {
		case *http2.HeadersFrame:
			err = acceptPipe(framer, frame.StreamID)
		case *http2.DataFrame:
			s.deliveries.Add(1)
			err = framer.WriteRSTStream(frame.StreamID, http2.ErrCodeRefusedStream)
		}
	}
}

// acceptPipe sends the response header and an empty message.
func acceptPipe(framer *http2.Framer, stream uint32) error {
	const messagePrefixBytes = 5
	var header bytes.Buffer
	encoder := hpack.NewEncoder(&header)
	return errors.Join(
		encoder.WriteField(hpack.HeaderField{Name: ":status", Value: "200"}),
		encoder.WriteField(hpack.HeaderField{Name: "content-type", Value: "application/grpc"}),
		framer.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: header.Bytes(), EndHeaders: true}),
		framer.WriteData(stream, false, make([]byte, messagePrefixBytes)),
	)
}

// pipe returns a pipe to the server that takes requests for a minute.
func (s *refusingServer) pipe(t *testing.T) *Pipe {
	l := bufconn.Listen(1 << 16)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go s.serve(c)
		}
	}()
	conn, err := grpc.NewClient("passthrough:///test", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	start := func(f func()) bool {
		go f()
		return true
	}
	cfg := Config{Slot: new(atomic.Pointer[Pipe]), Go: start, Received: func() {}, Slow: func() {}, SlowAfter: time.Second}
	go func() { _ = Serve(ctx, conn, cfg) }()
	synctest.Wait()
	require.NotNil(t, cfg.Slot.Load())
	return cfg.Slot.Load()
}

func TestGRPCDoesNotRepeatAnOpenPipe(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		server := &refusingServer{window: 1 << 16}
		_, sent, err := server.pipe(t).Do(t.Context(), Request{Body: &pb.PutRequest{}}, new(pb.PutResponse))
		require.Error(t, err)
		require.True(t, sent)
		require.EqualValues(t, 1, server.deliveries.Load(), review+"Serve and invariant 1")
	})
}

func TestGRPCBuffersWhatACallerSends(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		server := &refusingServer{window: 0}
		stream := server.pipe(t).stream
		for _, size := range []int{directBytes, RequestBytesMax} {
			require.NoError(t, stream.SendMsg(&pb.PutRequest{Value: make([]byte, size)}), review+"directBytes and invariant 3")
		}
		synctest.Wait()
		require.Zero(t, server.deliveries.Load())
	})
}
