package web

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	electiongw "github.com/latchkey-go/latchkey/api/v3electionpb/gw"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	lockgw "github.com/latchkey-go/latchkey/api/v3lockpb/gw"
)

const (
	// bodyTimeout bounds the time in which the body of a request, that is no stream, has to come.
	bodyTimeout = time.Minute
	// textWeight is how many copies of a document there are at once: as it was read, in the decoder, and those of any request.
	textWeight = 6
	// requestBytes is what a request takes without its body.
	requestBytes = 32 << 10
	// drainMax is how much is read of a body that is too large before it is refused.
	drainMax = 16 << 20
	// drainTimeout bounds the time for which the rest of a refused stream is read.
	drainTimeout = time.Second
)

// Gateway configures the JSON gateway. Conn, MaxRequestBytes and Memory are required.
type Gateway struct {
	// Conn calls the services, within the process. Its streams implement [AbortableStream].
	Conn grpc.ClientConnInterface
	// MaxRequestBytes is the bound of one request. Its JSON may take twice as much.
	MaxRequestBytes int
	// Memory returns the memory of a request, which the user of token pays for, and the context for its calls. If that ends
	// with the status Unavailable as its cause, the response is cut off.
	Memory func(ctx context.Context, token string) (context.Context, Memory)
	// NeedsUsers reports whether requests need a user now; nil: never.
	NeedsUsers func() bool
}

// AbortableStream is a stream whose caller can end its requests with an error.
type AbortableStream interface {
	// AbortSend is CloseSend, but after the requests so far the service receives err in place of io.EOF.
	AbortSend(err error)
}

// Memory is what one request holds.
type Memory interface {
	// Resize sets how many bytes the request takes, and of how many parts it is, or returns the refusal for the client.
	Resize(textBytes, parts int64) error
	// MakeLasting says that the request opens a stream, or returns the refusal for the client.
	MakeLasting() error
	// MakeRenewing says, before anything else, that the request renews leases and must not be refused.
	MakeRenewing()
}

// countParts returns how many objects a piece of JSON begins. Four elements of a list take as much memory as one.
func countParts(text []byte) int64 {
	return int64(bytes.Count(text, []byte("{")) + bytes.Count(text, []byte(","))/4)
}

// gateway serves the paths below gatewayPrefix.
type gateway struct {
	mux    *runtime.ServeMux
	limit  int64 // of a body, or of a document of a stream
	memory func(ctx context.Context, token string) (context.Context, Memory)

	renewals renewals
}

// streaming are the paths on which the body is a stream too. On those that are lasting, the answer outlasts a complete body.
var (
	streaming = map[string]bool{"/v3/watch": true, keepAlivePath: true}
	lasting   = map[string]bool{"/v3/watch": true, "/v3/maintenance/snapshot": true, "/v3/election/observe": true}
)

func newGateway(cfg Gateway) (*gateway, error) {
	g := &gateway{limit: 2 * int64(cfg.MaxRequestBytes), memory: cfg.Memory}
	g.mux = runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, newMarshaler()),
		runtime.WithErrorHandler(func(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, _ *http.Request, err error) {
			writeError(w, err)
		}),
		runtime.WithIncomingHeaderMatcher(incoming),
		runtime.WithMetadata(token),
	)
	ctx, cc := context.Background(), quietConn{cfg.Conn}
	return g, errors.Join(
		gw.RegisterKVHandlerClient(ctx, g.mux, pb.NewKVClient(cc)),
		gw.RegisterWatchHandlerClient(ctx, g.mux, pb.NewWatchClient(cc)),
		gw.RegisterLeaseHandlerClient(ctx, g.mux, pb.NewLeaseClient(cc)),
		gw.RegisterClusterHandlerClient(ctx, g.mux, pb.NewClusterClient(cc)),
		gw.RegisterMaintenanceHandlerClient(ctx, g.mux, pb.NewMaintenanceClient(cc)),
		gw.RegisterAuthHandlerClient(ctx, g.mux, pb.NewAuthClient(cc)),
		lockgw.RegisterLockHandlerClient(ctx, g.mux, v3lockpb.NewLockClient(cc)),
		electiongw.RegisterElectionHandlerClient(ctx, g.mux, v3electionpb.NewElectionClient(cc)))
}

// token passes the user's token on.
func token(_ context.Context, r *http.Request) metadata.MD {
	if t := tokenHeader(r); t != "" {
		return metadata.Pairs(rpctypes.TokenFieldNameGRPC, strings.TrimPrefix(t, "Bearer "))
	}
	return nil
}

// tokenHeader returns the header with the user's token, which may begin as bearer tokens do. Grpc-Metadata-Token wins,
// because Authorization may be meant for a proxy.
func tokenHeader(r *http.Request) string {
	return cmp.Or(r.Header.Get(runtime.MetadataHeaderPrefix+rpctypes.TokenFieldNameGRPC), r.Header.Get("Authorization"))
}

// incoming tells which headers become metadata: those that say so, and none that only HTTP is concerned with.
func incoming(name string) (string, bool) {
	key, ok := strings.CutPrefix(name, runtime.MetadataHeaderPrefix)
	return strings.ToLower(key), ok
}

func (g *gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	if r.ProtoMajor == 2 && !streaming[r.URL.Path] && !lasting[r.URL.Path] {
		w = stallWriter{w}
	}
	w = &quietWriter{w, cancel}
	r = r.WithContext(peer.NewContext(ctx, &peer.Peer{Addr: address(r.RemoteAddr)})) // no certificate: it is no user here
	// The content type means nothing here, and the runtime writes to the process's log if it is malformed.
	r.Header.Del("Content-Type")
	if r.Method != http.MethodPost {
		g.mux.ServeHTTP(w, r)
		return
	}
	ctx, paid := g.memory(r.Context(), tokenHeader(r))
	r, memory := r.WithContext(ctx), &lockedMemory{Memory: paid}
	defer memory.close()
	stop := cutOffWith(ctx, w)
	defer stop()
	if r.URL.Path == keepAlivePath && g.renewals.enter(r) {
		defer g.renewals.leave(r)
		paid.MakeRenewing()
	}
	if streaming[r.URL.Path] && !g.short(r) {
		g.stream(w, r, memory)
		return
	}
	body, err := g.body(w, r, memory)
	if err == nil && lasting[r.URL.Path] {
		err = paid.MakeLasting()
	}
	if err != nil {
		writeError(w, err)
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	if streaming[r.URL.Path] {
		r, _ = withDocuments(r, g.limit, nil)
	}
	g.mux.ServeHTTP(w, r)
}

// cutOffWith ends a blocked write to w when a refusal ends ctx. The handler calls stop before it returns.
func cutOffWith(ctx context.Context, w http.ResponseWriter) (stop func()) {
	done := make(chan struct{})
	prevent := context.AfterFunc(ctx, func() {
		defer close(done)
		if status.Code(context.Cause(ctx)) == codes.Unavailable {
			_ = http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0))
		}
	})
	return func() {
		if !prevent() {
			<-done
		}
	}
}

// short says that a request of HTTP/1 has announced a body that can be read whole, which saves its connection: see stream.
func (g *gateway) short(r *http.Request) bool {
	return r.ProtoMajor == 1 && 0 <= r.ContentLength && r.ContentLength <= g.limit
}

// bodyStep is the least room that a body is read into.
const bodyStep = 512

// body reads a request's body, and charges memory for it and for what decoding it takes.
func (g *gateway) body(w http.ResponseWriter, r *http.Request, memory Memory) (b []byte, err error) {
	rc := http.NewResponseController(w)
	if err := rc.SetReadDeadline(time.Now().Add(bodyTimeout)); err == nil {
		defer func() { _ = rc.SetReadDeadline(time.Time{}) }()
	}
	for {
		if size := max(r.ContentLength, int64(len(b))); size > g.limit {
			_, _ = io.CopyN(io.Discard, r.Body, drainMax) // or the client, which is sending, does not see the answer
			return b, status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", size, g.limit)
		}
		if len(b) == cap(b) {
			more := max(cap(b), bodyStep)
			if err := memory.Resize(requestBytes+textWeight*max(r.ContentLength, int64(len(b))), 0); err != nil {
				_, _ = io.CopyN(io.Discard, r.Body, drainMax)
				return nil, err
			}
			b = append(make([]byte, 0, cap(b)+more), b...)
		}
		n, err := r.Body.Read(b[len(b):cap(b)])
		b = b[:len(b)+n]
		switch {
		case errors.Is(err, io.EOF):
			return b, memory.Resize(requestBytes+textWeight*int64(len(b)), countParts(b))
		case err != nil:
			return b, rpctypes.ErrGRPCCanceled
		}
	}
}

// stream serves a request whose body is a stream of documents, each bounded.
func (g *gateway) stream(w http.ResponseWriter, r *http.Request, memory Memory) {
	if r.ProtoMajor == 1 {
		// The answer may end before the body does, and in full duplex net/http would take the rest for the next request.
		w.Header().Set("Connection", "close")
	}
	if lasting[r.URL.Path] {
		if err := memory.MakeLasting(); err != nil {
			writeError(w, err)
			return
		}
	}
	rc := http.NewResponseController(w)
	_ = rc.EnableFullDuplex()
	r, body := withDocuments(r, g.limit, memory)
	g.mux.ServeHTTP(w, r)
	if r.ProtoMajor == 1 && body.failed.Load() {
		// A client that reads only after it has sent everything would see a broken connection in place of the error.
		_ = rc.Flush()
		_ = rc.SetReadDeadline(time.Now().Add(drainTimeout))
		_, _ = io.CopyN(io.Discard, body.r, drainMax)
	}
	if !body.ended.Load() { // whoever still reads it is not waited for
		_ = rc.SetReadDeadline(time.Unix(1, 0))
	}
}

// lockedMemory is a Memory that the reader of a stream's body may use after the handler has returned.
type lockedMemory struct {
	mu     sync.Mutex // protects the rest
	closed bool
	Memory
}

func (m *lockedMemory) Resize(textBytes, parts int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return rpctypes.ErrGRPCCanceled
	}
	return m.Memory.Resize(textBytes, parts)
}

func (m *lockedMemory) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	_ = m.Memory.Resize(0, 0) // less is never refused
}

// address is a client's as net/http tells it.
type address string

func (a address) Network() string { return "tcp" }
func (a address) String() string  { return string(a) }

// quietConn ends streams without an error when their client has gone: there is nobody to tell.
type quietConn struct{ grpc.ClientConnInterface }

func (c quietConn) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := c.ClientConnInterface.NewStream(ctx, d, method, opts...)
	if err != nil {
		return nil, err
	}
	return quietStream{ClientStream: s, body: documentsOf(ctx)}, nil
}

// quietWriter never fails: a request whose client takes no answer is cancelled instead. The runtime would write each such
// failure to the process's log.
type quietWriter struct {
	http.ResponseWriter
	cancel context.CancelFunc
}

func (w *quietWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *quietWriter) Write(p []byte) (int, error) {
	if _, err := w.ResponseWriter.Write(p); err != nil {
		w.cancel()
	}
	return len(p), nil
}

// FlushError is what http.ResponseController calls.
func (w *quietWriter) FlushError() error {
	if err := http.NewResponseController(w.ResponseWriter).Flush(); err != nil {
		w.cancel()
	}
	return nil
}

// quietStream reports the errors of a stream to its client, if that is still there, and none to the process's log.
type quietStream struct {
	grpc.ClientStream
	body *documents // nil if the body is a single request
}

func (s quietStream) SendMsg(m any) error {
	err := s.ClientStream.SendMsg(m)
	if s.body != nil && status.Code(err) == codes.ResourceExhausted {
		s.body.fail(s.body.invalid("it is larger than --max-request-bytes allows: %s", status.Convert(err).Message()))
		return nil
	}
	return err
}

func (s quietStream) CloseSend() error {
	if s.body == nil || s.body.err == nil || s.Context().Err() != nil {
		return s.ClientStream.CloseSend()
	}
	s.ClientStream.(AbortableStream).AbortSend(s.body.err)
	return nil
}

func (s quietStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err != nil && errors.Is(s.Context().Err(), context.Canceled) {
		return io.EOF
	}
	return err
}
