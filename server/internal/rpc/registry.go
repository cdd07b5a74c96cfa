package rpc

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/admission"
)

// RegistryConfig configures a Registry.
type RegistryConfig struct {
	// Unary and Stream surround every method, however it is called. The pipe's own stream is exempt, because each request
	// on it is a call of its own method.
	Unary  grpc.UnaryServerInterceptor
	Stream grpc.StreamServerInterceptor
	// OuterUnary and OuterStream are the gRPC server's own interceptors. The registry applies them to the calls that do
	// not come through it.
	OuterUnary  []grpc.UnaryServerInterceptor
	OuterStream []grpc.StreamServerInterceptor
	// OuterStats is the gRPC server's stats handler, or nil. The registry reports the begin and end of such unary calls to it.
	OuterStats stats.Handler
	// Budget is charged for every call, by the user that Guard finds.
	Budget *admission.Budget
	Guard  *Guard
	Member MemberState
	// Observe, if set, is told how long each call took, and its type, service and method.
	Observe func(kind, service, method string, took time.Duration)
}

// Registry holds the member's own gRPC services. They are called in three ways, all through the same interceptors and
// counters: by the gRPC server, on a pipe, and in process by the JSON gateway.
type Registry struct {
	cfg     RegistryConfig
	server  grpc.ServiceRegistrar
	methods map[string]*method // by full name; immutable once calls are served
}

// NewRegistry returns a registry that also registers each service with server.
func NewRegistry(server grpc.ServiceRegistrar, cfg RegistryConfig) *Registry {
	return &Registry{cfg: cfg, server: server, methods: make(map[string]*method)}
}

// Open tells the budget that all services are registered.
func (r *Registry) Open() {
	r.cfg.Budget.Open(&budgetMember{guard: r.cfg.Guard, state: r.cfg.Member, methods: r.methods})
}

// method is one registered method.
type method struct {
	cfg           *RegistryConfig
	service, name string
	path          string // fullName of a unary method
	kind          string // as in MethodStats.Type
	impl          any
	unary         grpc.MethodHandler // nil for a stream
	stream        grpc.StreamHandler // with the interceptor
	info          *grpc.StreamServerInfo

	started, received, sent atomic.Uint64 // the latter two count the messages of streams
	handled                 [codeCount]atomic.Uint64
}

// codeCount is the number of gRPC's codes; others count as Unknown.
const codeCount = int(codes.Unauthenticated) + 1

// RegisterService implements grpc.ServiceRegistrar.
func (r *Registry) RegisterService(desc *grpc.ServiceDesc, impl any) {
	served := *desc
	served.Methods, served.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, d := range desc.Methods {
		m := &method{cfg: &r.cfg, service: desc.ServiceName, name: d.MethodName, kind: "unary", impl: impl, unary: d.Handler}
		m.path = m.fullName()
		r.methods[m.fullName()], served.Methods[i].Handler = m, m.serveUnary
	}
	for i, d := range desc.Streams {
		m := &method{cfg: &r.cfg, service: desc.ServiceName, name: d.StreamName, kind: streamKind(d), impl: impl, stream: d.Handler}
		m.info = &grpc.StreamServerInfo{FullMethod: m.fullName(), IsClientStream: d.ClientStreams, IsServerStream: d.ServerStreams}
		if m.info.FullMethod != latchkeyv1.Pipe_Carry_FullMethodName {
			m.stream = func(srv any, s grpc.ServerStream) error { return r.cfg.Stream(srv, s, m.info, d.Handler) }
		}
		r.methods[m.fullName()], served.Streams[i].Handler = m, m.serveStream
	}
	r.server.RegisterService(&served, impl)
}

func streamKind(d grpc.StreamDesc) string {
	switch {
	case !d.ServerStreams:
		return "client_stream"
	case !d.ClientStreams:
		return "server_stream"
	}
	return "bidi_stream"
}

// Methods returns the full names of the registered methods, in no order.
func (r *Registry) Methods() []string { return slices.Collect(maps.Keys(r.methods)) }

func (m *method) fullName() string { return "/" + m.service + "/" + m.name }

// serveUnary is a grpc.MethodHandler. outer is the gRPC server's own interceptor, if it has one.
func (m *method) serveUnary(_ any, ctx context.Context, decode func(any) error, outer grpc.UnaryServerInterceptor) (any, error) { //nolint:revive // gRPC's signature
	intercept := m.cfg.Unary
	if outer != nil {
		intercept = Chain(outer, intercept)
	}
	start := m.begin()
	c, err := m.cfg.Budget.BeginCall(ctx, m.path)
	if err != nil {
		m.end(start, err)
		return nil, err
	}
	response, err := m.unary(m.impl, c, func(into any) error { return c.Receive(into, decode) }, intercept)
	m.end(start, err)
	return c.Respond(response, err)
}

// callUnary calls the method with an encoded request that did not come through the gRPC server as a call of its own.
// The caller has charged for it.
func (m *method) callUnary(ctx context.Context, request []byte) (_ proto.Message, err error) {
	if h := m.cfg.OuterStats; h != nil {
		began := time.Now()
		ctx = h.TagRPC(ctx, &stats.RPCTagInfo{FullMethodName: m.fullName()})
		h.HandleRPC(ctx, &stats.Begin{BeginTime: began})
		defer func() {
			h.HandleRPC(ctx, &stats.End{BeginTime: began, EndTime: time.Now(), Error: statusOf(err).Err()})
		}()
	}
	intercept := Chain(append(slices.Clip(m.cfg.OuterUnary), m.cfg.Unary)...)
	response, err := m.unary(m.impl, ctx, func(into any) error { return decode(request, into) }, intercept)
	message, _ := response.(proto.Message)
	return message, err
}

// callStream serves a stream of the JSON gateway.
func (m *method) callStream(s grpc.ServerStream) error {
	return m.cfg.Budget.ServeGatewayStream(s, m.info, func(s grpc.ServerStream) error {
		if len(m.cfg.OuterStream) == 0 {
			return m.serveStream(m.impl, s)
		}
		return ChainStreams(m.cfg.OuterStream...)(m.impl, s, m.info, m.serveStream)
	})
}

// serveStream is a grpc.StreamHandler.
func (m *method) serveStream(_ any, s grpc.ServerStream) error {
	start := m.begin()
	err := m.stream(m.impl, countedStream{s, m})
	m.end(start, err)
	return err
}

// begin counts a call, and returns the time if calls are timed.
func (m *method) begin() (start time.Time) {
	m.started.Add(1)
	if m.cfg.Observe != nil {
		start = time.Now()
	}
	return start
}

func (m *method) end(start time.Time, err error) {
	code := statusOf(err).Code()
	if int(code) >= codeCount {
		code = codes.Unknown
	}
	m.handled[code].Add(1)
	if m.cfg.Observe != nil {
		m.cfg.Observe(m.kind, m.service, m.name, time.Since(start))
	}
}

// statusOf returns the status that gRPC sends for a handler's error.
func statusOf(err error) *status.Status {
	if s, ok := status.FromError(err); ok {
		return s
	}
	return status.FromContextError(err)
}

// countedStream counts the messages of a stream.
type countedStream struct {
	grpc.ServerStream
	method *method
}

func (s countedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		s.method.received.Add(1)
	}
	return err
}

func (s countedStream) SendMsg(m any) error {
	err := s.ServerStream.SendMsg(m)
	if err == nil {
		s.method.sent.Add(1)
	}
	return err
}

// MethodStats counts the calls of one method since the start.
type MethodStats struct {
	Service, Method string
	Type            string // "unary", "client_stream", "server_stream" or "bidi_stream"
	Started         uint64
	Received, Sent  uint64            // messages
	Handled         [codeCount]uint64 // by code
}

// Stats returns the counts so far, in no order.
func (r *Registry) Stats() []MethodStats {
	var all []MethodStats
	for _, m := range r.methods {
		s := MethodStats{
			Service: m.service, Method: m.name, Type: m.kind,
			Started: m.started.Load(), Received: m.received.Load(), Sent: m.sent.Load(),
		}
		for code := range m.handled {
			s.Handled[code] = m.handled[code].Load()
		}
		if m.unary != nil {
			s.Received, s.Sent = s.Started, s.Handled[codes.OK]
		}
		all = append(all, s)
	}
	return all
}

// Chain returns the interceptors as one, the first of them outermost.
func Chain(interceptors ...grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	if len(interceptors) == 1 {
		return interceptors[0]
	}
	first, rest := interceptors[0], Chain(interceptors[1:]...)
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		return first(ctx, req, info, func(ctx context.Context, req any) (any, error) { return rest(ctx, req, info, handler) })
	}
}

// ChainStreams is Chain for streams.
func ChainStreams(interceptors ...grpc.StreamServerInterceptor) grpc.StreamServerInterceptor {
	if len(interceptors) == 1 {
		return interceptors[0]
	}
	first, rest := interceptors[0], ChainStreams(interceptors[1:]...)
	return func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		return first(srv, s, info, func(srv any, s grpc.ServerStream) error { return rest(srv, s, info, handler) })
	}
}
