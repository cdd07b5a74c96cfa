package listener

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/httpguard"
)

const (
	// HeaderBytesMax limits the headers of one request.
	HeaderBytesMax = 64 << 10
	// IdleTimeout is how long a connection is kept while it has no request in progress. The gRPC server needs it as its
	// MaxConnectionIdle.
	IdleTimeout = 2 * time.Minute
	// The flow-control windows of net/http. It returns a connection's window only as requests are read, so a small one lets
	// calls that wait for admission stop those that they wait for. net/http documents 4 MiB as the largest, and accepts
	// HTTP/2's; TestUnreadStreamsLeaveRoomForOthers checks that.
	httpStreamWindowBytes     = 128 << 10
	httpConnectionWindowBytes = 1 << 30
)

// acceptDelays is the pause after a temporary failure to accept, such as for lack of file descriptors.
var acceptDelays = backoff.Policy{Min: 5 * time.Millisecond, Max: time.Second}

// Config configures a Server. At least one of GRPC and HTTP is required, as are the other fields.
type Config struct {
	// GRPC must have been made with the option of [Credentials]. The Server starts it at OpenGRPC, and stops it.
	GRPC *grpc.Server
	HTTP http.Handler
	// HandshakeTimeout limits the wait for a connection's first bytes, for the headers of an HTTP/1 request, and for OpenGRPC.
	HandshakeTimeout time.Duration
	// MaxStreams limits the concurrent requests of an HTTP/2 connection.
	MaxStreams uint32
	KeepAlive  KeepAlive
	Logger     *slog.Logger
}

// KeepAlive repeats the gRPC server's settings for HTTP/2 pings, for the connections that it does not read itself.
type KeepAlive struct {
	Interval time.Duration // a connection that is silent for so long gets a ping
	Timeout  time.Duration // and is closed if it does not respond within this time
	MinTime  time.Duration // the least time between a client's pings
}

// Server serves gRPC and plain HTTP on the same listeners.
type Server struct {
	cfg            Config
	http           *http.Server
	toGRPC, toHTTP *handoff
	ctx            context.Context // of HTTP requests and handshakes; ends with Close
	cancel         context.CancelFunc
	accepting      context.Context // ends with Shutdown or Close
	stopAccepting  context.CancelFunc
	held           context.Context // ends with OpenGRPC
	release        context.CancelFunc
	opening        sync.Once
	proxyWarning   sync.Once
	running        sync.WaitGroup // the two servers, sniffers and HTTP handlers; added to with mu held
	received, sent atomic.Uint64

	mu     sync.Mutex // protects the rest
	conns  map[*servedConn]struct{}
	closed bool
}

// Traffic is what a Server has carried so far, and its open connections.
type Traffic struct {
	Connections              int
	BytesReceived, BytesSent uint64 // on gRPC connections, frames included
}

// NewServer starts the HTTP server. The caller must Close the result.
func NewServer(cfg Config) *Server {
	s := &Server{cfg: cfg, toGRPC: newHandoff(), toHTTP: newHandoff(), conns: make(map[*servedConn]struct{})}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.accepting, s.stopAccepting = context.WithCancel(s.ctx)
	s.held, s.release = context.WithCancel(context.Background())
	if cfg.GRPC == nil {
		s.release()
	}
	s.http = s.newHTTPServer()
	s.running.Go(func() { _ = s.http.Serve(s.toHTTP) }) // it returns only when it is stopped
	return s
}

// OpenGRPC starts the gRPC server, whose services must be registered by now. Until then its connections get no SETTINGS
// frame, so that their clients do not count them as ready. Only the first call has an effect.
func (s *Server) OpenGRPC() {
	s.opening.Do(func() {
		if s.spawn(func() { _ = s.cfg.GRPC.Serve(s.toGRPC) }) { // it returns only when it is stopped
			s.release()
		}
	})
}

// passGRPC passes a connection to the gRPC server, or closes it if that is not opened in time.
func (s *Server) passGRPC(c *servedConn) {
	select {
	case <-s.held.Done():
		s.toGRPC.pass(grpcConn{c})
	case <-c.ctx.Done():
	case <-time.After(s.cfg.HandshakeTimeout):
		_ = c.Close()
	}
}

type connKey struct{}

func (s *Server) newHTTPServer() *http.Server {
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true) // TLS is below the connections that net/http sees
	return &http.Server{
		Handler:   http.HandlerFunc(s.serveHTTP),
		Protocols: &protocols,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: int(min(s.cfg.MaxStreams, math.MaxInt32)), MaxReadFrameSize: frameBytes,
			MaxReceiveBufferPerStream: httpStreamWindowBytes, MaxReceiveBufferPerConnection: httpConnectionWindowBytes,
			SendPingTimeout: s.cfg.KeepAlive.Interval, PingTimeout: s.cfg.KeepAlive.Timeout,
		},
		ReadHeaderTimeout: s.cfg.HandshakeTimeout,
		IdleTimeout:       IdleTimeout,
		MaxHeaderBytes:    HeaderBytesMax,
		ErrorLog:          httpguard.ErrorLog(s.cfg.Logger, slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return s.ctx },
		ConnContext:       func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
	}
}

func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	closed := s.closed
	if !closed {
		s.running.Add(1)
	}
	s.mu.Unlock()
	if closed {
		panic(http.ErrAbortHandler)
	}
	defer s.running.Done()
	c, _ := r.Context().Value(connKey{}).(httpConn) // the server gets no other
	call := r.ProtoMajor == 2 && isGRPC(r.Header.Get("Content-Type"))
	switch {
	case c.slot.refusal != "":
		refuse(w, r, call, c.slot.refusal)
	case call && s.cfg.GRPC != nil:
		s.warnOfProxy(r)
		c.relay.ServeHTTP(w, r)
	default:
		r.TLS = c.tlsState()
		s.cfg.HTTP.ServeHTTP(w, r)
	}
}

// Serve accepts connections from l, and closes it. It returns nil after Shutdown or Close.
func (s *Server) Serve(l net.Listener) error {
	defer func() { _ = l.Close() }()
	defer context.AfterFunc(s.accepting, func() { _ = l.Close() })()
	for failures := 0; ; failures++ {
		c, err := l.Accept()
		if err == nil {
			failures = -1
			s.accept(c)
			continue
		}
		if s.accepting.Err() != nil {
			return nil
		}
		var temporary interface{ Temporary() bool }
		if !errors.As(err, &temporary) || !temporary.Temporary() {
			return err
		}
		s.cfg.Logger.Warn("cannot accept a connection; retrying", "err", err)
		acceptDelays.Wait(s.accepting, failures)
	}
}

// accept starts a connection, after its TLS handshake if it has one to do.
func (s *Server) accept(c net.Conn) {
	started := s.spawn(func() {
		taken, ready := &slot{}, c // a listener without a Gate has no limits
		if gated, ok := c.(*gatedConn); ok {
			taken, ready = gated.slot, gated.complete(s.ctx)
		}
		if ready != nil {
			s.start(ready, func(c *servedConn) { s.route(c, taken) })
		}
	})
	if !started {
		_ = c.Close()
	}
}

// spawn runs f on a goroutine that Close waits for. It reports false after Close.
func (s *Server) spawn(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.running.Go(f)
	}
	return !s.closed
}

// Dial returns a gRPC connection to the server from within the process.
func (s *Server) Dial() net.Conn {
	ours, theirs := net.Pipe()
	s.start(ours, s.passGRPC)
	return theirs
}

// start registers a connection and calls route on a new goroutine.
func (s *Server) start(raw net.Conn, route func(*servedConn)) {
	c := s.newConn(raw, func(c *servedConn) {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.conns, c)
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.accepting.Err() != nil {
		_ = raw.Close()
		return
	}
	s.conns[c] = struct{}{}
	s.running.Go(func() { route(c) })
}

// route waits for a connection's first request, and passes the connection to its server.
func (s *Server) route(c *servedConn, taken *slot) {
	held := s.held
	c.slot = taken
	if taken.refusal != "" {
		var cancel context.CancelFunc
		held, cancel = context.WithTimeout(c.ctx, refusalDelay)
		defer cancel()
	}
	onlyGRPC, err := sniff(s.accepting, held, c, &s.cfg)
	taken.use()
	switch {
	case err != nil:
		_ = c.Close()
	case taken.refusal == "" && s.cfg.GRPC != nil && (onlyGRPC || s.cfg.HTTP == nil):
		s.passGRPC(c)
	default:
		if s.cfg.GRPC != nil && bytes.HasPrefix(c.unread, []byte(http2.ClientPreface)) {
			notice := &noticeStream{ReadWriter: c.stream}
			c.stream = notice
			c.notice.Store(notice)
		}
		s.toHTTP.pass(httpConn{c, &relay{client: c}})
	}
}

// Traffic returns the counts so far.
func (s *Server) Traffic() Traffic {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Traffic{Connections: len(s.conns), BytesReceived: s.received.Load(), BytesSent: s.sent.Load()}
}

// Shutdown accepts no more connections, asks the clients to go elsewhere, and waits until their requests are answered
// or ctx ends. Close must follow.
func (s *Server) Shutdown(ctx context.Context) {
	s.stopAccepting()
	s.giveNotice(ctx)
	stopped := make(chan struct{})
	stop := func() {
		defer close(stopped)
		s.cfg.GRPC.GracefulStop()
	}
	if s.cfg.GRPC == nil || !s.spawn(stop) {
		close(stopped)
	}
	_ = s.http.Shutdown(ctx) // Close ends what is left
	select {
	case <-stopped:
	case <-ctx.Done():
	}
}

// giveNotice asks the clients whose calls are relayed to send no more, and waits for those that are on their way.
func (s *Server) giveNotice(ctx context.Context) {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	conns = slices.DeleteFunc(conns, func(c *servedConn) bool { return c.notice.Load() == nil })
	for _, c := range conns {
		s.spawn(func() { // the client may not be reading
			_ = c.SetWriteDeadline(time.Now().Add(stallTimeout))
			_ = c.notice.Load().notify() // net/http finds a broken connection itself
		})
	}
	ctx, cancel := context.WithTimeout(ctx, noticeTime)
	defer cancel()
	for _, c := range conns {
		select {
		case <-c.ctx.Done():
		case <-ctx.Done():
		}
	}
}

// Close ends all connections and requests, and returns when their handlers have.
func (s *Server) Close() {
	s.stopAccepting()
	s.mu.Lock()
	s.closed = true
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, c := range conns {
		c.Abort()
	}
	s.cancel()
	_ = s.http.Close()
	if s.cfg.GRPC != nil {
		s.cfg.GRPC.Stop()
	}
	s.running.Wait()
}

// handoff is a listener whose connections were accepted by another one.
type handoff struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newHandoff() *handoff { return &handoff{conns: make(chan net.Conn), done: make(chan struct{})} }

// pass has c accepted, or closes it if the listener is closed.
func (h *handoff) pass(c net.Conn) {
	select {
	case h.conns <- c:
	case <-h.done:
		_ = c.Close()
	}
}

func (h *handoff) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.done:
		return nil, net.ErrClosed
	}
}

func (h *handoff) Close() error {
	h.once.Do(func() { close(h.done) })
	return nil
}

func (h *handoff) Addr() net.Addr { return &net.TCPAddr{} }
