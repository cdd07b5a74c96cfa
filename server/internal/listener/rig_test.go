package listener

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

const (
	testStreams     = 40
	testWindowBytes = 128 << 10
	testMethod      = "/test/Call"
)

type message = wrapperspb.BytesValue

// rig is a Server whose connections are in memory. Its gRPC server has one method, and HTTP responds with 204.
type rig struct {
	*Server
	t       *testing.T
	gate    *Gate
	socket  *bufconn.Listener
	tls     *tls.Config      // of clients; nil without TLS
	log     logtest.Recorder // read it after synctest.Wait
	dials   atomic.Int64
	revoked atomic.Bool // the client's certificate
	handler atomic.Pointer[func(grpc.ServerStream) error]
}

func echoMessages(stream grpc.ServerStream) error {
	for m := new(message); stream.RecvMsg(m) == nil; {
		if err := stream.SendMsg(m); err != nil {
			return err
		}
	}
	return nil
}

func newRig(t *testing.T, mode Mode, bounds Bounds) *rig {
	r := &rig{t: t, gate: New(bounds, nil), socket: bufconn.Listen(64 << 10)}
	r.handle(echoMessages)
	alive := KeepAlive{Interval: time.Minute, Timeout: 20 * time.Second, MinTime: time.Second}
	g := grpc.NewServer(Credentials(), grpc.MaxConcurrentStreams(testStreams), grpc.StaticStreamWindowSize(testWindowBytes),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: alive.Interval, Timeout: alive.Timeout, MaxConnectionIdle: IdleTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: alive.MinTime, PermitWithoutStream: true}),
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error { return (*r.handler.Load())(stream) }))
	r.Server = NewServer(Config{
		GRPC: g, HTTP: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }),
		HandshakeTimeout: DefaultHandshakeTimeout, MaxStreams: testStreams, KeepAlive: alive, Logger: r.log.Logger(slog.LevelInfo),
	})
	var conf *tls.Config
	if mode == Secure {
		conf, r.tls = testTLS(t)
		conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return conf, nil }
		conf.VerifyConnection = func(tls.ConnectionState) error {
			if r.revoked.Load() {
				return errors.New("revoked")
			}
			return nil
		}
	}
	served := make(chan error)
	go func() { served <- r.Serve(r.gate.Listen(r.socket, mode, conf)) }()
	t.Cleanup(func() {
		r.Close()
		require.NoError(t, <-served)
		require.Zero(t, r.gate.Stats().Connections)
	})
	return r
}

func testTLS(t testing.TB) (server, client *tls.Config) {
	a := certtest.New(t)
	return &tls.Config{Certificates: []tls.Certificate{a.Issue("server").Certificate}, ClientAuth: tls.RequireAnyClientCert, NextProtos: []string{"h2"}},
		&tls.Config{Certificates: []tls.Certificate{a.Issue("alice").Certificate}, InsecureSkipVerify: true, NextProtos: []string{"h2"}}
}

func (r *rig) handle(f func(grpc.ServerStream) error) { r.handler.Store(&f) }

func (r *rig) dial(ctx context.Context) (net.Conn, error) {
	r.dials.Add(1)
	c, err := r.socket.DialContext(ctx)
	if err == nil && r.tls != nil {
		c = tls.Client(c, r.tls)
	}
	return c, err
}

// grpcClient returns a client of grpc-go. If general is set, it has the SETTINGS of a proxy.
func grpcClient(t testing.TB, dial func(context.Context) (net.Conn, error), general bool, options ...grpc.DialOption) *grpc.ClientConn {
	cc, err := grpc.NewClient("passthrough:///member", append(options, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			c, err := dial(ctx)
			if err == nil && general {
				c = &withoutPush{Conn: c}
			}
			return c, err
		}))...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = cc.Close() })
	return cc
}

// withoutPush adds a setting to the frame with which a client's second write begins.
type withoutPush struct {
	net.Conn
	writes int
}

func (c *withoutPush) Write(p []byte) (int, error) {
	if c.writes++; c.writes != 2 {
		return c.Conn.Write(p)
	}
	frame := append(bytes.Clone(p[:frameHeaderBytes]), 0, byte(http2.SettingEnablePush), 0, 0, 0, 0)
	frame[2] += 6
	_, err := c.Conn.Write(append(frame, p[frameHeaderBytes:]...))
	return len(p), err
}

func call(ctx context.Context, cc *grpc.ClientConn, options ...grpc.CallOption) error {
	return cc.Invoke(ctx, testMethod, new(message), new(message), options...)
}

func openStream(ctx context.Context, t testing.TB, cc *grpc.ClientConn) grpc.ClientStream {
	stream, err := cc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, testMethod)
	require.NoError(t, err)
	return stream
}

func roundTrip(t testing.TB, stream grpc.ClientStream) {
	t.Helper()
	require.NoError(t, stream.SendMsg(new(message)))
	require.NoError(t, stream.RecvMsg(new(message)))
}

// rawClient shows the frames of one HTTP/2 connection.
type rawClient struct {
	*http2.Framer
	t    *testing.T
	next uint32
	acks int // of its SETTINGS
	// window is the connection's send window. until adds the server's updates; a test that reads it subtracts what it sends.
	window int
}

func (r *rig) rawClient(settings ...http2.Setting) *rawClient {
	nc, err := r.dial(r.t.Context())
	require.NoError(r.t, err)
	return newRawClient(r.t, nc, settings...)
}

func newRawClient(t *testing.T, nc net.Conn, settings ...http2.Setting) *rawClient {
	t.Cleanup(func() { _ = nc.Close() })
	c := &rawClient{Framer: http2.NewFramer(nc, nc), t: t, next: 1, window: initialWindowBytes}
	c.ReadMetaHeaders = hpack.NewDecoder(headerTableBytes, nil)
	_, err := io.WriteString(nc, http2.ClientPreface)
	require.NoError(t, err)
	require.NoError(t, c.WriteSettings(settings...))
	return c
}

// until reads frames, and acknowledges SETTINGS, until done reports true.
func (c *rawClient) until(done func(http2.Frame) bool) error {
	for {
		f, err := c.ReadFrame()
		if err != nil {
			return err
		}
		if s, ok := f.(*http2.SettingsFrame); ok && s.IsAck() {
			c.acks++
		} else if ok {
			_ = c.WriteSettingsAck() // the next read reports a closed connection
		}
		if update, ok := f.(*http2.WindowUpdateFrame); ok && update.StreamID == 0 {
			c.window += int(update.Increment)
		}
		if done(f) {
			return nil
		}
	}
}

func isFrame[F http2.Frame](f http2.Frame) bool {
	_, ok := f.(F)
	return ok
}

// begin sends the headers of a request: a call, or else a GET.
func (c *rawClient) begin(isCall bool, more ...string) (stream uint32) {
	fields := []string{":method", "GET", ":scheme", "http", ":path", "/health", ":authority", "member"}
	if isCall {
		fields = []string{":method", "POST", ":scheme", "http", ":path", testMethod, ":authority", "member", "content-type", "application/grpc"}
	}
	return c.open(!isCall, append(fields, more...)...)
}

// open sends the headers of a request, which are pairs of a name and a value.
func (c *rawClient) open(endStream bool, fields ...string) (stream uint32) {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for ; len(fields) > 0; fields = fields[2:] {
		require.NoError(c.t, encoder.WriteField(hpack.HeaderField{Name: fields[0], Value: fields[1]}))
	}
	stream, c.next = c.next, c.next+2
	require.NoError(c.t, c.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: endStream}))
	return stream
}

// request sends a request, and returns the fields of each HEADERS frame of its response.
func (c *rawClient) request(isCall bool, more ...string) (blocks []map[string]string) {
	if stream := c.begin(isCall, more...); isCall {
		require.NoError(c.t, c.WriteData(stream, true, make([]byte, 5)))
	}
	require.NoError(c.t, c.until(func(f http2.Frame) bool {
		h, ok := f.(*http2.MetaHeadersFrame)
		if ok {
			blocks = append(blocks, map[string]string{})
			for _, field := range h.Fields {
				blocks[len(blocks)-1][field.Name] = field.Value
			}
		}
		return ok && h.StreamEnded()
	}))
	return blocks
}
