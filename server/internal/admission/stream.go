package admission

import (
	"context"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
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

// Stream is a call with many messages. It charges the account for being open, for the last message that it received, and for
// those that are not written yet.
type Stream struct {
	grpc.ServerStream
	call
	ctx  context.Context
	info *grpc.StreamServerInfo

	openedAnonymously bool

	sending
	unwritten atomic.Int64  // bytes of its tracked messages
	written   wakeup.Signal // unwritten has fallen

	mu       sync.Mutex     // protects the fields below: a receiver may outlive the handler
	open     fairshare.Hold // for being open
	unread   int64          // the part of open for an anonymous caller's next message
	received fairshare.Hold
	ended    bool
}

type streamKey struct{}

// streamContext lets a handler find its stream.
type streamContext struct {
	*call
	stream *Stream
}

func (c streamContext) Value(key any) any {
	if _, ok := key.(streamKey); ok {
		return c.stream
	}
	return c.call.Value(key)
}

// StreamOf returns the stream of a handler's context; nil if an extension's interceptor has replaced the context.
func StreamOf(ctx context.Context) *Stream {
	s, _ := ctx.Value(streamKey{}).(*Stream)
	return s
}

// ServeStream must be the outermost stream interceptor of the gRPC server. It leaves the services of extensions alone.
func (b *Budget) ServeStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if m := b.member(); m == nil || !m.Serves(info.FullMethod) {
		return handler(srv, ss)
	}
	sendUncompressed(ss.Context())
	return b.serveStream(ss, info, grpcWeight, func(s grpc.ServerStream) error { return handler(srv, s) })
}

func (b *Budget) serveStream(ss grpc.ServerStream, info *grpc.StreamServerInfo, weight int64, handler func(grpc.ServerStream) error) error {
	s := &Stream{ServerStream: ss, info: info, written: wakeup.New()}
	s.begin(ss.Context(), b, weight)
	s.ctx = streamContext{&s.call, s}
	s.caller = auth.Identity{}                                   // each new watch, and each request on a pipe, is identified by itself
	if info.FullMethod != latchkeyv1.Pipe_Carry_FullMethodName { // a pipe's messages are the responses of calls
		s.kind = fairshare.Events
		s.held = s.account.Load().Hold(s.kind)
	}
	if err := s.chargeConnection(s.account.Load(), info.FullMethod); err != nil {
		s.delayRefusal()
		return err
	}
	if info.IsClientStream {
		s.waitMax = streamWaitMax
	}
	renews := info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName
	if body, ok := ss.Context().Value(bodyKey{}).(*Body); ok {
		renews = body.renews // the gateway knows its connections
	} else if renews {
		renews = s.conn.renewing.Add(1) <= renewingStreams
		defer s.conn.renewing.Add(-1)
	}
	if err := s.admit(renews); err != nil {
		return err
	}
	defer s.end()
	return handler(s)
}

// admit charges for the open stream. gRPC does not show a message before it is complete, so an anonymous caller pays
// for the largest.
func (s *Stream) admit(renews bool) error {
	pipe := s.info.FullMethod == latchkeyv1.Pipe_Carry_FullMethodName
	if user := s.conn.firstUser.Load(); pipe && user != nil && s.account.Load().anonymous {
		s.account.Store(user)
	}
	a := s.account.Load()
	cost := streamBytes + s.conn.extraBytes
	md, _ := metadata.FromIncomingContext(s.call.Context)
	for key, values := range md {
		for _, value := range values {
			cost += int64(len(key) + len(value))
		}
	}
	if s.weight == jsonWeight {
		cost += jsonStreamBytes
	} else if a.anonymous && s.info.IsClientStream {
		s.unread = int64(s.budget.cfg.MessageBytes)
	}
	s.open = a.Hold(fairshare.Streams)
	s.openedAnonymously = a.anonymous
	cost += s.unread
	refusal := errStreamsFull
	facts := openFacts{anonymous: a.anonymous, renews: renews, pipe: pipe}
	if a.anonymous {
		refusal = errAnonymousFull
		facts.halfFull = a.Held(fairshare.Streams) >= a.Max(fairshare.Streams)/2
	}
	switch decideOpen(facts) {
	case openAlways:
		s.open.Resize(cost)
	case openNever:
		return refusal // not counted: no call fails, and the client gets its pipe after its login
	case openIfFits:
		if !s.open.Grow(cost) {
			return a.Refuse(fairshare.Streams, cost, refusal)
		}
	}
	if a.anonymous && pipe {
		s.conn.anonymousPipe.Store(s)
		if user := s.conn.firstUser.Load(); user != nil {
			s.moveTo(user)
		}
	}
	return nil
}

// moveTo has a user's account pay for a stream that was opened by an anonymous caller.
func (s *Stream) moveTo(a *account) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.anonymous || s.ended || s.open.Account() == a.Account {
		return
	}
	open := a.Hold(fairshare.Streams)
	if open.Grow(s.open.Amount() - s.unread) {
		s.open.Release()
		s.open = open
		s.unread = 0
		s.account.Store(a)
	}
}

func (s *Stream) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	s.conn.anonymousPipe.CompareAndSwap(s, nil)
	s.open.Release()
	s.received.Release()
	s.held.Release()
}

// Context implements grpc.ServerStream.
func (s *Stream) Context() context.Context { return s.ctx }

// RecvMsg implements grpc.ServerStream. The handler is done with the previous message by now.
func (s *Stream) RecvMsg(m any) error {
	if !s.info.IsClientStream {
		return s.receiveOne(m, s, s.ServerStream.RecvMsg)
	}
	s.keep(fairshare.Hold{})
	if s.openedAnonymously {
		s.moveTo(s.current())
	}
	return s.receive(m, s, s.ServerStream.RecvMsg)
}

// keep replaces the hold for the received message.
func (s *Stream) keep(h fairshare.Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.received.Release()
	s.received = h
	if s.ended {
		s.received.Release()
	}
}

// admitRequest implements admitter.
func (s *Stream) admitRequest(encodedBytes, structBytes int64) error {
	s.noteArrival(encodedBytes)
	cost := grpcWeight*encodedBytes + structBytes
	if cost < smallBytes {
		return nil
	}
	a, err := s.accountFor(cost, structBytes)
	if err != nil {
		return err
	}
	// While a message waits, so does all that follows it. So it is part of the stream if it fits.
	kept := a.Hold(fairshare.Streams)
	if s.info.IsClientStream && kept.Grow(cost) {
		s.keep(kept)
		return nil
	}
	h, err := s.payRequest(a, cost, encodedBytes, errStreamsFull)
	s.keep(h)
	return err
}
