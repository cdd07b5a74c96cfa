package server

import (
	"context"
	"strings"

	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/server/internal/contention"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
)

// registerContention registers the lock and the election service. Their KV and
// lease calls go through the same interceptor as a client's.
func registerContention(r grpc.ServiceRegistrar, s *server, kv *rpc.KV, lease *rpc.Lease, intercept grpc.UnaryServerInterceptor) {
	own := rpc.AsCaller{Intercept: intercept, KV: kv, Lease: lease}
	c := &contention.Service{KV: own, Access: own, Renewer: s.lessor, Member: s, Logger: s.log}
	v3lockpb.RegisterLockServer(r, c)
	v3electionpb.RegisterElectionServer(r, c)
}

// contentionCodes gives a lock or election call that next denies the status code
// that etcd returns, whose services get the error from their own KV calls.
func contentionCodes(next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	locks, elections := "/"+v3lockpb.Lock_ServiceDesc.ServiceName+"/", "/"+v3electionpb.Election_ServiceDesc.ServiceName+"/"
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		resp, err := next(ctx, req, info, handler)
		if err != nil && (strings.HasPrefix(info.FullMethod, locks) || strings.HasPrefix(info.FullMethod, elections)) {
			err = contention.Refusal(err)
		}
		return resp, err
	}
}
