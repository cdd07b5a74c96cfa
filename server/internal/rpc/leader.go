package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// requiresLeader reports whether the caller asked to be refused rather than
// served by a member that is cut off from the leader.
func requiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

// RequireLeader returns the interceptor that refuses a unary call at once when
// its caller requires a leader and this member knows none.
func RequireLeader(node Node) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		if node.Learner() && !servedByLearner(req) {
			return nil, wireError(ErrNotForLearner)
		}
		if requiresLeader(ctx) && !node.HasLeader() {
			return nil, wireError(ErrNoLeader)
		}
		return handler(ctx, req)
	}
}

// servedByLearner tells what a learner answers besides streams: it may be far
// behind, and must not pretend otherwise.
func servedByLearner(request any) bool {
	switch r := request.(type) {
	case *pb.StatusRequest:
		return true
	case *pb.RangeRequest:
		return r.Serializable
	default:
		return false
	}
}

// LearnerStreams returns the interceptor that refuses the streams which a learner
// does not serve, all but snapshots, and those whose caller requires a leader
// while this member knows none, and else goes on to next.
func LearnerStreams(node Node, next grpc.StreamServerInterceptor) grpc.StreamServerInterceptor {
	return func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		if info.FullMethod != pb.Maintenance_Snapshot_FullMethodName && node.Learner() {
			return wireError(ErrNotForLearner)
		}
		if requiresLeader(stream.Context()) && !node.HasLeader() {
			return wireError(ErrNoLeader)
		}
		return next(srv, stream, info, handler)
	}
}
