package contention

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/api/v3lockpb"
)

// Lock waits until the caller has the lock.
func (s *Service) Lock(ctx context.Context, r *v3lockpb.LockRequest) (*v3lockpb.LockResponse, error) {
	p, err := s.contend(ctx, r.Name, r.Lease)
	if err != nil {
		return nil, err
	}
	first, header, err := s.enter(ctx, p, nil)
	if err == nil && !first {
		header, err = s.wait(ctx, p, errLockExpired)
	}
	if err != nil {
		s.leave(ctx, p)
		return nil, err
	}
	return &v3lockpb.LockResponse{Header: header, Key: p.key}, nil
}

// Unlock deletes the caller's key.
func (s *Service) Unlock(ctx context.Context, r *v3lockpb.UnlockRequest) (*v3lockpb.UnlockResponse, error) {
	resp, err := s.KV.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: r.Key})
	if err != nil {
		return nil, plain(err)
	}
	return &v3lockpb.UnlockResponse{Header: resp.Header}, nil
}
