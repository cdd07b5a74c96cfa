package rpc

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// guardedStream refuses messages that its caller may not send, and sends none once the caller's token is revoked. The token's
// expiry does not affect it. A handler that waits between messages uses Guard.watchRevocation.
type guardedStream struct {
	grpc.ServerStream
	guard *Guard
	row   auth.Row
	ctx   *callerContext

	served  atomic.Bool // a message was sent
	refused atomic.Bool // a request was refused, as etcd does too
}

// callerContext is the context of a stream, whose caller may become known later: when this member has caught up with the
// login, or when users become needed.
type callerContext struct {
	context.Context
	id atomic.Pointer[auth.Identity] // nil while it is unknown
}

// Value implements context.Context.
func (c *callerContext) Value(key any) any {
	if _, ok := key.(admission.CallerKey); ok {
		if id := c.id.Load(); id != nil {
			return *id
		}
	}
	return c.Context.Value(key)
}

// admit records the caller, unless there is none or it is known already.
func (c *callerContext) admit(id auth.Identity) {
	if id.User != "" {
		c.id.CompareAndSwap(nil, &id)
	}
}

func newGuardedStream(s grpc.ServerStream, g *Guard, row auth.Row) *guardedStream {
	ctx := &callerContext{Context: s.Context()}
	if a := g.backend.Auth(); a.Enabled() {
		if id, err := g.identifyMetadata(ctx, a); err == nil { // otherwise the first message is refused
			ctx.admit(id)
		}
	}
	return &guardedStream{ServerStream: s, guard: g, row: row, ctx: ctx}
}

// Context implements grpc.ServerStream.
func (s *guardedStream) Context() context.Context { return s.ctx }

// RecvMsg implements grpc.ServerStream.
func (s *guardedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	request, ok := m.(proto.Message)
	if !s.guard.enabledFor(s.ctx, s.row, request) {
		return nil
	}
	if !ok {
		return wireError(state.ErrPermissionDenied)
	}
	if r, ok := m.(*pb.RangeRequest); ok {
		if err := checkRangeStream(r); err != nil {
			return err
		}
	}
	if s.guard.tokens.Simple() {
		_, _ = s.guard.identifyMetadata(s.ctx, s.guard.backend.Auth()) // a message is a use, which keeps the token from expiring
	}
	id, err := s.guard.admit(s.ctx, s.row, request)
	if err != nil {
		s.refused.Store(true)
		return wireError(err)
	}
	s.ctx.admit(id)
	return nil
}

// SendMsg implements grpc.ServerStream.
func (s *guardedStream) SendMsg(m any) error {
	if id := s.ctx.id.Load(); id != nil {
		if err := s.guard.checkRevoked(*id, s.guard.backend.Auth()); err != nil {
			return wireError(err)
		}
	}
	s.served.Store(true)
	return s.ServerStream.SendMsg(m)
}

// finalStatus returns the status of the stream for its handler's error.
func (s *guardedStream) finalStatus(err error) error {
	reason := unwrapStatus(err)
	if s.served.Load() && !s.refused.Load() && (deniesAccess(reason) || isOverloaded(reason)) {
		return interrupted(reason)
	}
	return err
}
