package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Mover hands leadership over.
type Mover interface {
	// MoveLeader returns once member to leads. Only the leader can do it.
	MoveLeader(ctx context.Context, to uint64) error
}

// MoveLeader hands leadership to another member. Its response has no header, as
// etcd's.
func (s *Maintenance) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	if err := s.mover.MoveLeader(ctx, r.TargetID); err != nil {
		return nil, wireError(err)
	}
	return &pb.MoveLeaderResponse{}, nil
}
