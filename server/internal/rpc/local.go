package rpc

import (
	"context"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/server/internal/admission"
)

// Local calls the methods of a Registry for the JSON gateway. A method sees the values of its caller's context, such as the
// peer, and its outgoing metadata as incoming. Messages pass in their wire format; headers and trailers are dropped.
type Local struct {
	foundingWait FoundingWait

	opening  sync.Once
	open     chan struct{} // closed once registry is set
	registry *Registry
	streams  sync.WaitGroup
}

// openWait is how long a call waits for Open. It covers an ordinary start, so that a script may call as soon as the port is open.
const openWait = 2 * time.Second

var _ grpc.ClientConnInterface = (*Local)(nil)

// NewLocal returns a connection that refuses calls until Open.
func NewLocal(w FoundingWait) *Local { return &Local{foundingWait: w, open: make(chan struct{})} }

// Open connects l to the methods of r. Only the first call has an effect.
func (l *Local) Open(r *Registry) {
	l.opening.Do(func() {
		l.registry = r
		close(l.open)
	})
}

// Wait returns when the handlers of all streams have; they end with their callers' contexts.
func (l *Local) Wait() { l.streams.Wait() }

func (l *Local) find(ctx context.Context, path string) (*method, context.Context, error) {
	select {
	case <-l.open:
	case <-time.After(openWait):
		return nil, nil, l.foundingWait.notJoined()
	case <-ctx.Done():
		return nil, nil, statusOf(ctx.Err()).Err()
	}
	m := l.registry.methods[path]
	if m == nil {
		return nil, nil, status.Errorf(codes.Unimplemented, "unknown method %s", path)
	}
	md, _ := metadata.FromOutgoingContext(ctx)
	return m, m.callContext(metadata.NewOutgoingContext(ctx, nil), md), nil
}

// Invoke implements grpc.ClientConnInterface.
func (l *Local) Invoke(ctx context.Context, path string, args, reply any, _ ...grpc.CallOption) error {
	m, ctx, err := l.find(ctx, path)
	if err != nil {
		return err
	}
	request, err := m.encodeRequest(args)
	if err != nil {
		return err
	}
	start := m.begin()
	c, err := m.cfg.Budget.BeginGatewayCall(ctx, path, int64(len(request)))
	if err != nil {
		m.end(start, err)
		return statusOf(err).Err()
	}
	defer func() { context.AfterFunc(ctx, c.Release) }() // ctx ends when the response has been written
	response, err := m.callUnary(c, request)
	m.end(start, err)
	if err != nil {
		return statusOf(err).Err()
	}
	body, err := encode(response)
	if err != nil {
		return err
	}
	return decode(body, reply)
}

// NewStream implements grpc.ClientConnInterface.
func (l *Local) NewStream(ctx context.Context, _ *grpc.StreamDesc, path string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	m, inner, err := l.find(ctx, path)
	if err != nil {
		return nil, err
	}
	inner, cancel := context.WithCancel(inner)
	s := &localStream{
		method: m, ctx: ctx,
		up: make(chan []byte), down: make(chan mem.BufferSlice), done: make(chan struct{}), halfClosed: make(chan struct{}),
	}
	context.AfterFunc(ctx, func() { s.keep(nil) })
	l.streams.Go(func() {
		defer cancel()
		s.err = m.callStream(&localServerStream{s, inner})
		close(s.done)
	})
	return s, nil
}

// localStream is an in-process stream as its caller sees it.
type localStream struct {
	method     *method
	ctx        context.Context
	up         chan []byte
	down       chan mem.BufferSlice
	halfClose  sync.Once
	halfClosed chan struct{} // closed when the caller has sent all
	sendErr    error         // what the handler receives then; set before halfClosed
	done       chan struct{} // closed when the handler has returned
	err        error         // of the handler; set before done

	mu   sync.Mutex // protects last
	last mem.BufferSlice
}

// keep replaces the message that the caller is writing to its client. Its memory is charged until it is freed.
func (s *localStream) keep(message mem.BufferSlice) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last.Free()
	s.last = message
	if s.ctx.Err() != nil {
		s.last.Free()
		s.last = nil
	}
}

func (s *localStream) Header() (metadata.MD, error) { return nil, nil }
func (s *localStream) Trailer() metadata.MD         { return nil }
func (s *localStream) Context() context.Context     { return s.ctx }

func (s *localStream) CloseSend() error {
	s.AbortSend(io.EOF)
	return nil
}

// AbortSend implements web.AbortableStream.
func (s *localStream) AbortSend(err error) {
	s.halfClose.Do(func() {
		s.sendErr = err
		close(s.halfClosed)
	})
}

func (s *localStream) SendMsg(m any) error {
	b, err := s.method.encodeRequest(m)
	if err != nil {
		return err
	}
	select {
	case s.up <- b:
		return nil
	case <-s.done:
		return io.EOF // RecvMsg has the reason
	case <-s.ctx.Done():
		return statusOf(s.ctx.Err()).Err()
	}
}

func (s *localStream) RecvMsg(m any) error {
	s.keep(nil)
	select {
	case message := <-s.down:
		defer s.keep(message)
		return decodeError(admission.Codec().Unmarshal(message, m))
	case <-s.done:
		if s.err == nil {
			return io.EOF
		}
		return statusOf(s.err).Err()
	case <-s.ctx.Done():
		return statusOf(s.ctx.Err()).Err()
	}
}

// localServerStream is the same stream as its handler sees it.
type localServerStream struct {
	caller *localStream
	ctx    context.Context
}

func (s *localServerStream) Context() context.Context     { return s.ctx }
func (s *localServerStream) SetHeader(metadata.MD) error  { return nil }
func (s *localServerStream) SendHeader(metadata.MD) error { return nil }
func (s *localServerStream) SetTrailer(metadata.MD)       {}

func (s *localServerStream) SendMsg(m any) error {
	message, err := marshal(m)
	if err != nil {
		return err
	}
	select {
	case s.caller.down <- message:
		return nil
	case <-s.ctx.Done():
		message.Free()
		return statusOf(s.ctx.Err()).Err()
	}
}

func (s *localServerStream) RecvMsg(m any) error {
	select {
	case b := <-s.caller.up:
		return decode(b, m)
	case <-s.caller.halfClosed: // up has no buffer, so everything sent before has been received
		return s.caller.sendErr
	case <-s.ctx.Done():
		return statusOf(s.ctx.Err()).Err()
	}
}

// callContext returns the context of a call that has no gRPC stream of its own.
func (m *method) callContext(ctx context.Context, md metadata.MD) context.Context {
	return grpc.NewContextWithServerTransportStream(metadata.NewIncomingContext(ctx, md), noStream{m})
}

// noStream lets grpc.Method work for such a call, and discards its headers and trailers.
type noStream struct{ method *method }

func (s noStream) Method() string               { return s.method.fullName() }
func (s noStream) SetHeader(metadata.MD) error  { return nil }
func (s noStream) SendHeader(metadata.MD) error { return nil }
func (s noStream) SetTrailer(metadata.MD) error { return nil }

// encodeRequest applies the limit that the gRPC server has, with its error.
func (m *method) encodeRequest(request any) ([]byte, error) {
	b, err := encode(request)
	if limit := m.cfg.Budget.MessageBytes(); err == nil && len(b) > limit {
		return nil, status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", len(b), limit)
	}
	return b, err
}

func marshal(m any) (mem.BufferSlice, error) {
	buffers, err := admission.Codec().Marshal(m)
	if err != nil {
		return nil, status.Errorf(codes.Internal, "grpc: error while marshaling: %v", err)
	}
	return buffers, nil
}

func encode(m any) ([]byte, error) {
	buffers, err := marshal(m)
	if err != nil {
		return nil, err
	}
	defer buffers.Free()
	return buffers.Materialize(), nil
}

func decode(b []byte, m any) error {
	return decodeError(admission.Codec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(b)}, m))
}

func decodeError(err error) error {
	if err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}
