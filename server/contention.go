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

// registerContention registers the lock and the election service. Their calls
// of the other services pass the interceptor that clients' own calls pass.
func registerContention(r grpc.ServiceRegistrar, b backend, kv *rpc.KV, lease *rpc.Lease, intercept grpc.UnaryServerInterceptor) {
	own := rpc.AsCaller{Intercept: intercept, KV: kv, Lease: lease}
	c := contention.Config{KV: own, Leases: own, Renewer: b.lessor, Member: b, Logger: b.log}
	v3lockpb.RegisterLockServer(r, contention.NewLock(c))
	v3electionpb.RegisterElectionServer(r, contention.NewElection(c))
}

// contentionCodes has a call of these services that next refuses for want of
// rights answered with the code that etcd's services give: they would have
// learned it from the store.
func contentionCodes(next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	services := []string{"/" + v3lockpb.Lock_ServiceDesc.ServiceName + "/", "/" + v3electionpb.Election_ServiceDesc.ServiceName + "/"}
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		resp, err := next(ctx, req, info, handler)
		if err == nil {
			return resp, nil
		}
		for _, service := range services {
			if strings.HasPrefix(info.FullMethod, service) {
				return resp, contention.Refusal(err)
			}
		}
		return resp, err
	}
}
