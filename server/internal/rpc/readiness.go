package rpc

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"

	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
)

// The refusals of a member that has not joined. Clients decide by the text whether they may send a write to another member.
var (
	// errNotJoined begins like ErrNoLeader, which Latchkey's client repeats. It must not equal it: etcd's client would end
	// a watch for that.
	errNotJoined = status.Error(codes.Unavailable, "etcdserver: no leader: the member has not joined its cluster since it started")
	// errNoConnection is what etcd's Go client knows for a request that no member got. It repeats no write for any other.
	errNoConnection = status.Error(codes.Unavailable, "there is no connection available")
)

// FoundingWait returns why the member waits for the other founders, or nil if it does not. It may be nil.
type FoundingWait func() error

// notJoined is errNotJoined, with the reason if the member waits for the other founders.
func (w FoundingWait) notJoined() error {
	if w == nil {
		return errNotJoined
	}
	reason := w()
	if reason == nil {
		return errNotJoined
	}
	return status.Errorf(codes.Unavailable, "%s: %v", status.Convert(errNotJoined).Message(), reason)
}

// MemberState is the member as Readiness sees it.
type MemberState interface {
	// Joined reports whether the member has joined its cluster since it started.
	Joined() bool
	// Learner reports whether this member only learns and does not vote.
	Learner() bool
	// HasLeader reports whether this member knows a leader now.
	HasLeader() bool
	// AwaitLeader returns true once there is a leader. It returns false when ctx ends, the member stops, or there has been
	// no leader for three election timeouts; with patient, for as long as established streams last.
	AwaitLeader(ctx context.Context, patient bool) bool
}

// Readiness decides whether the member is in a state to serve a call, before anything is done for it:
//
//  1. A member that has not joined serves only an operator's inspection.
//  2. A learner serves only what does not pretend to be current.
//  3. A call that requires a leader waits for the end of a short election, and is refused after a long one. etcd refuses it
//     at once, but its followers notice a crash only after an election timeout, when clients have long reconnected.
type Readiness struct {
	Member       MemberState
	FoundingWait FoundingWait
}

// Unary is the interceptor of unary calls.
func (r Readiness) Unary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	switch {
	case !r.Member.Joined() && !inspects(ctx, req):
		if _, read := req.(*pb.RangeRequest); !read && hasMetadata(ctx, rpctypes.MetadataClientAPIVersionKey) {
			return nil, errNoConnection
		}
		return nil, r.FoundingWait.notJoined()
	case r.Member.Learner() && !servedByLearner(req):
		return nil, wireError(rpcresult.ErrNotForLearner)
	case requiresLeader(ctx) && !r.awaitLeader(ctx, false):
		return nil, wireError(rpcresult.ErrNoLeader)
	}
	return handler(ctx, req)
}

// Stream is the interceptor of streams.
func (r Readiness) Stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	ctx, snapshot := stream.Context(), info.FullMethod == pb.Maintenance_Snapshot_FullMethodName
	// A refused watch costs its client a new list. A renewal is better off at another member.
	patient := info.FullMethod == pb.Watch_Watch_FullMethodName
	switch {
	case !snapshot && !r.Member.Joined():
		return r.FoundingWait.notJoined()
	case !snapshot && r.Member.Learner():
		return wireError(rpcresult.ErrNotForLearner)
	case requiresLeader(ctx) && !r.awaitLeader(ctx, patient):
		return wireError(rpcresult.ErrNoLeader)
	}
	return handler(srv, stream)
}

// awaitLeader waits for at most half of the caller's time, so that a refusal arrives, and another member can be asked.
// A request on a pipe does not wait: its deadline is unknown, and its client repeats it.
func (r Readiness) awaitLeader(ctx context.Context, patient bool) bool {
	if has := r.Member.HasLeader(); has || ctx.Value(pipedKey{}) != nil {
		return has
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	return r.Member.AwaitLeader(ctx, patient)
}

// pipedKey marks the context of a request that came on a pipe.
type pipedKey struct{}

// requiresLeader reports whether the caller asked to be refused rather than served by a member that is cut off from the leader.
func requiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

func hasMetadata(ctx context.Context, key string) bool {
	return len(metadata.ValueFromIncomingContext(ctx, key)) > 0
}

// inspects reports whether a request is about this member alone, and needs no other.
func inspects(ctx context.Context, request any) bool {
	switch r := request.(type) {
	case *pb.StatusRequest, *pb.HashRequest, *pb.HashKVRequest:
		return true
	case *pb.MemberListRequest:
		return !r.Linearizable
	case *pb.RangeRequest:
		return r.Serializable && hasMetadata(ctx, latchkeyv1.Inspect)
	default:
		return false
	}
}

// servedByLearner tells what a learner answers besides snapshots: it may be far behind, and must not pretend otherwise.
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
