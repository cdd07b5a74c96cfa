package rpc

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
)

// renewalsMax is how many renewals of a stream are read ahead, and so how many are made together.
const renewalsMax = 512

// LeaseKeepAlive renews the leases that the stream names, and answers in their order. Those that have come meanwhile are
// one question to the leader and one confirmation by a quorum. A lease that has ended is answered with a TTL of 0, not
// with an error.
func (s *Lease) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	ctx := stream.Context()
	var leaderless <-chan struct{} // a client that waits between two renewals is told, too
	if requiresLeader(ctx) {
		leaderless = s.node.Leaderless()
	}
	in := receive(&s.receivers, stream, renewalsMax, (*pb.LeaseKeepAliveRequest).GetID)
	changed, err := s.guard.watchRevocation(ctx)
	for err == nil {
		select {
		case <-changed:
			changed, err = s.guard.watchRevocation(ctx)
		case id, open := <-in.requests:
			if !open {
				return in.err
			}
			ids := []int64{id}
			for len(ids) < renewalsMax && len(in.requests) > 0 {
				ids = append(ids, <-in.requests)
			}
			if err := s.renew(stream, ids); err != nil {
				return err
			}
		case <-leaderless:
			return wireError(rpcresult.ErrNoLeader)
		case <-ctx.Done():
			return wireError(ctx.Err())
		}
	}
	return wireError(err)
}

// renew renews leases and answers for them.
func (s *Lease) renew(stream pb.Lease_LeaseKeepAliveServer, ids []int64) error {
	// The header is read before the renewal, so that its revision can not be
	// later than a revocation that the renewal did not see.
	header := newHeader(s.store)
	ttls, err := s.lessor.RenewAll(stream.Context(), ids)
	if err != nil {
		return wireError(err)
	}
	for i, id := range ids {
		if err := stream.Send(&pb.LeaseKeepAliveResponse{Header: header, ID: id, TTL: ttls[i]}); err != nil {
			return err
		}
	}
	return nil
}
