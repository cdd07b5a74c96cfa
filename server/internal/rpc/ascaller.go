package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/auth"
)

// AsCaller lets one service call the KV and lease services with the context, and so the permissions, of its own caller.
type AsCaller struct {
	Intercept grpc.UnaryServerInterceptor
	KV        *KV
	Lease     *Lease
}

// Range implements contention.KV.
func (c AsCaller) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return intercepted(ctx, c, c.KV, pb.KV_Range_FullMethodName, r, c.KV.Range)
}

// DeleteRange implements contention.KV.
func (c AsCaller) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return intercepted(ctx, c, c.KV, pb.KV_DeleteRange_FullMethodName, r, c.KV.DeleteRange)
}

// Txn implements contention.KV.
func (c AsCaller) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return intercepted(withReserve(ctx), c, c.KV, pb.KV_Txn_FullMethodName, r, c.KV.Txn)
}

// LeaseGrant implements contention.Leases.
func (c AsCaller) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return intercepted(withReserve(ctx), c, c.Lease, pb.Lease_LeaseGrant_FullMethodName, r, c.Lease.LeaseGrant)
}

// LeaseRevoke implements contention.Leases.
func (c AsCaller) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return intercepted(ctx, c, c.Lease, pb.Lease_LeaseRevoke_FullMethodName, r, c.Lease.LeaseRevoke)
}

// WatchAccess implements contention.Access.
func (c AsCaller) WatchAccess(ctx context.Context, key []byte) (changed <-chan struct{}, err error) {
	changed = c.KV.guard.backend.AuthChanged() // before the check, so that no change is missed
	return changed, wireError(c.KV.guard.Keys(ctx, [][]byte{key}))
}

// AsMember implements contention.Access.
func (AsCaller) AsMember(ctx context.Context) context.Context { return withCaller(ctx, auth.Member) }

// AdmitWatches implements contention.Access. From now on the call is charged as a stream.
func (c AsCaller) AdmitWatches(ctx context.Context, n int) (release func(), err error) {
	return c.KV.budget.AdmitWaiter(ctx, n)
}

// withReserve asks for the reserve, so that locks and elections work in a full store or prefix.
func withReserve(ctx context.Context) context.Context {
	md, _ := metadata.FromIncomingContext(ctx)
	return metadata.NewIncomingContext(ctx, metadata.Join(md, metadata.Pairs(latchkeyv1.MetadataReserve, "true")))
}

// intercepted calls method as the gRPC server would.
func intercepted[Q, R any](ctx context.Context, c AsCaller, service any, name string,
	request *Q, method func(context.Context, *Q) (*R, error),
) (*R, error) {
	info := &grpc.UnaryServerInfo{Server: service, FullMethod: name}
	message, _ := any(request).(proto.Message) // every request is one
	call := c.KV.budget.Subcall(ctx, int64(proto.Size(message)))
	defer call.Release()
	response, err := c.Intercept(call, request, info, func(ctx context.Context, request any) (any, error) {
		q, _ := request.(*Q) // interceptors do not change its type
		return method(ctx, q)
	})
	if err != nil {
		return nil, err
	}
	r, _ := response.(*R)
	return r, nil
}
