package rpc

import (
	"context"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/admit"
	"github.com/latchkey-go/latchkey/server/internal/auth"
)

const (
	// streamBytes is what an open stream takes: two goroutines, gRPC's stream, and less than smallBytes of messages in each
	// direction, which are not counted by themselves. One of the JSON gateway takes jsonStreamBytes more.
	streamBytes     = 10 << 10
	jsonStreamBytes = 16 << 10
	smallBytes      = 4 << 10
	// renewingStreams is how many keep-alive streams a connection can open whatever its user holds.
	renewingStreams = 16
)

// stream is a call with many messages. It charges the account for being open, for the last message that it received, and for
// those that are not written yet.
type stream struct {
	grpc.ServerStream
	call
	ctx  context.Context
	info *grpc.StreamServerInfo

	openedByGuest bool

	sending
	unwritten atomic.Int64  // bytes of its tracked messages
	written   chan struct{} // capacity 1: unwritten has fallen

	mu       sync.Mutex // protects the fields below: a receiver may outlive the handler
	open     admit.Hold // for being open
	unread   int64      // the part of open for a guest's next message
	received admit.Hold
	ended    bool
}

type streamKey struct{}

// streamContext lets a handler find its stream.
type streamContext struct {
	*call
	stream *stream
}

func (c streamContext) Value(key any) any {
	if _, ok := key.(streamKey); ok {
		return c.stream
	}
	return c.call.Value(key)
}

// streamOf returns the stream of a handler's context; nil if an extension's interceptor has replaced the context.
func streamOf(ctx context.Context) *stream {
	s, _ := ctx.Value(streamKey{}).(*stream)
	return s
}

// Stream must be the outermost stream interceptor of the gRPC server. It leaves the services of extensions alone.
func (b *Budget) Stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if r := b.opened.Load(); r == nil || r.methods[info.FullMethod] == nil {
		return handler(srv, ss)
	}
	sendUncompressed(ss.Context())
	return b.serveStream(ss, info, grpcWeight, func(s grpc.ServerStream) error { return handler(srv, s) })
}

func (b *Budget) serveStream(ss grpc.ServerStream, info *grpc.StreamServerInfo, weight int64, handler func(grpc.ServerStream) error) error {
	s := &stream{ServerStream: ss, info: info, written: make(chan struct{}, 1)}
	s.ctx = streamContext{s.begin(ss.Context(), b, weight), s}
	s.who = auth.Identity{}                                      // each new watch, and each request on a pipe, is identified by itself
	if info.FullMethod != latchkeyv1.Pipe_Carry_FullMethodName { // a pipe's messages are the responses of calls
		s.kind = admit.Events
		s.held = s.account.Load().Hold(s.kind)
	}
	if err := s.chargeConnection(s.account.Load(), info.FullMethod); err != nil {
		s.delayRefusal()
		return err
	}
	if info.IsClientStream {
		s.patience = streamPatience
	}
	renews := info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName
	if body, ok := ss.Context().Value(bodyKey{}).(*Body); ok {
		renews = body.renews // the gateway knows its connections
	} else if renews {
		renews = s.link.renewing.Add(1) <= renewingStreams
		defer s.link.renewing.Add(-1)
	}
	if err := s.admit(renews); err != nil {
		return err
	}
	defer s.end()
	return handler(s)
}

// admit charges for the open stream. gRPC does not show a message before it is complete, so a guest pays for the largest.
// A user's stream that renews leases is not refused.
func (s *stream) admit(renews bool) error {
	pipe := s.info.FullMethod == latchkeyv1.Pipe_Carry_FullMethodName
	if user := s.link.firstUser.Load(); pipe && user != nil && s.account.Load().guest {
		s.account.Store(user)
	}
	a, cost := s.account.Load(), streamBytes+s.link.extraBytes
	md, _ := metadata.FromIncomingContext(s.call.Context)
	for key, values := range md {
		for _, value := range values {
			cost += int64(len(key) + len(value))
		}
	}
	if s.weight == jsonWeight {
		cost += jsonStreamBytes
	} else if a.guest && s.info.IsClientStream {
		s.unread = int64(s.budget.cfg.MessageBytes)
	}
	s.open = a.Hold(admit.Streams)
	s.openedByGuest = a.guest
	switch {
	case !a.guest && renews:
		s.open.Resize(cost)
	case !a.guest && !s.open.Grow(cost):
		return a.Refuse(admit.Streams, cost, errStreamsFull)
	case !a.guest:
	// A client does without a pipe, but not without the stream on which it learns that it has to log in.
	case pipe && a.Held(admit.Streams) >= a.Max(admit.Streams)/2:
		return errGuestsFull // not counted as a refusal: no call fails, and the client gets its pipe after its login
	case !s.open.Grow(cost + s.unread):
		return a.Refuse(admit.Streams, cost+s.unread, errGuestsFull)
	case pipe:
		s.link.guestPipe.Store(s)
		if user := s.link.firstUser.Load(); user != nil {
			s.moveTo(user)
		}
	}
	return nil
}

// moveTo has a user's account pay for a stream that was opened by a guest.
func (s *stream) moveTo(a *account) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.guest || s.ended || s.open.Account() == a.Account {
		return
	}
	open := a.Hold(admit.Streams)
	if open.Grow(s.open.Amount() - s.unread) {
		s.open.Release()
		s.open = open
		s.unread = 0
		s.account.Store(a)
	}
}

func (s *stream) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	s.link.guestPipe.CompareAndSwap(s, nil)
	s.open.Release()
	s.received.Release()
	s.held.Release()
}

// Context implements grpc.ServerStream.
func (s *stream) Context() context.Context { return s.ctx }

// RecvMsg implements grpc.ServerStream. The handler is done with the previous message by now.
func (s *stream) RecvMsg(m any) error {
	if !s.info.IsClientStream {
		return s.receiveOne(m, s, s.ServerStream.RecvMsg)
	}
	s.keep(admit.Hold{})
	if s.openedByGuest {
		s.moveTo(s.current())
	}
	return s.receive(m, s, s.ServerStream.RecvMsg)
}

// keep replaces the hold for the received message.
func (s *stream) keep(h admit.Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.received.Release()
	if s.received = h; s.ended {
		s.received.Release()
	}
}

// admitRequest implements admitter.
func (s *stream) admitRequest(encodedBytes, structBytes int64) error {
	s.noteArrival(encodedBytes)
	cost := grpcWeight*encodedBytes + structBytes
	if cost < smallBytes {
		return nil
	}
	a, err := s.accountFor(cost, structBytes)
	if err != nil {
		return err
	}
	// While a message waits, so does all that follows it. So it is part of the stream if there is room for that.
	if h := a.Hold(admit.Streams); s.info.IsClientStream && h.Grow(cost) {
		s.keep(h)
		return nil
	}
	h, err := s.payRequest(a, cost, encodedBytes, errStreamsFull)
	s.keep(h)
	return err
}
