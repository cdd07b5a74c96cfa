package server

import (
	"context"

	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/server/internal/audit"
)

// openAudit opens the audit log, if one is configured.
func (s *Server) openAudit() (err error) {
	if s.cfg.Audit.File == "" {
		return nil
	}
	s.api.audit, err = audit.Open(audit.Config{
		File: s.cfg.Audit.File, Reads: s.cfg.Audit.Reads, Who: s.api.guard.Who, Logger: s.log,
	})
	return err
}

// audited adds the audit log: outside the permission check for unary calls, and inside it for streams, where the check
// wraps each message.
func (f *apiServers) audited(unary grpc.UnaryServerInterceptor, stream grpc.StreamServerInterceptor) (grpc.UnaryServerInterceptor, grpc.StreamServerInterceptor) {
	if f.audit == nil {
		return unary, stream
	}
	around := func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		return f.audit.Unary(ctx, req, info, func(ctx context.Context, req any) (any, error) { return unary(ctx, req, info, handler) })
	}
	inside := func(srv any, st grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		return stream(srv, st, info, func(srv any, st grpc.ServerStream) error { return f.audit.Stream(srv, st, info, handler) })
	}
	return around, inside
}

// closeAudit closes the audit log, after the last request has ended.
func (f *apiServers) closeAudit() error {
	if f.audit == nil {
		return nil
	}
	return f.audit.Close()
}
