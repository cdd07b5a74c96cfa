package contention

import (
	"bytes"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// Campaign waits until the caller is elected. The header is that of its entry into the line, as in etcd.
func (s *Service) Campaign(ctx context.Context, r *v3electionpb.CampaignRequest) (*v3electionpb.CampaignResponse, error) {
	p, err := s.contend(ctx, r.Name, r.Lease)
	if err != nil {
		return nil, err
	}
	leader := &v3electionpb.LeaderKey{Name: r.Name, Key: p.key, Lease: p.lease}
	first, header, err := s.enter(ctx, p, r.Value)
	leader.Rev = p.rev
	if err == nil && !bytes.Equal(p.value, r.Value) {
		_, err = s.proclaim(ctx, leader, r.Value)
	}
	if err == nil && !first {
		_, err = s.wait(ctx, p, errCampaignExpired)
	}
	if err != nil {
		s.leave(ctx, p)
		return nil, err
	}
	return &v3electionpb.CampaignResponse{Header: header, Leader: leader}, nil
}

// Proclaim replaces the value of a leader, or of a candidate.
func (s *Service) Proclaim(ctx context.Context, r *v3electionpb.ProclaimRequest) (*v3electionpb.ProclaimResponse, error) {
	if r.Leader == nil {
		return nil, errNoLeaderKey
	}
	header, err := s.proclaim(ctx, r.Leader, r.Value)
	if err != nil {
		return nil, err
	}
	return &v3electionpb.ProclaimResponse{Header: header}, nil
}

func (s *Service) proclaim(ctx context.Context, leader *v3electionpb.LeaderKey, value []byte) (*pb.ResponseHeader, error) {
	resp, err := s.txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{createdAt(leader.Key, leader.Rev)},
		Success: []*pb.RequestOp{putOp(&pb.PutRequest{
			Key: leader.Key, Value: value, Lease: leader.Lease, IgnoreLease: leader.Lease == 0,
		})},
	})
	switch {
	case err != nil:
		return nil, err
	case !resp.Succeeded:
		return nil, errNotLeader
	}
	return resp.Header, nil
}

// Resign deletes the key of a leader, or of a candidate. As in etcd, that it is gone is no error.
func (s *Service) Resign(ctx context.Context, r *v3electionpb.ResignRequest) (*v3electionpb.ResignResponse, error) {
	if r.Leader == nil {
		return nil, errNoLeaderKey
	}
	resp, err := s.txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{createdAt(r.Leader.Key, r.Leader.Rev)},
		Success: []*pb.RequestOp{deleteOp(r.Leader.Key)},
	})
	if err != nil {
		return nil, err
	}
	return &v3electionpb.ResignResponse{Header: resp.Header}, nil
}

// Leader returns the leader's key and value.
func (s *Service) Leader(ctx context.Context, r *v3electionpb.LeaderRequest) (*v3electionpb.LeaderResponse, error) {
	resp, err := s.read(ctx, firstOf(prefixOf(r.Name)))
	switch {
	case err != nil:
		return nil, err
	case len(resp.Kvs) == 0:
		return nil, errNoLeader
	}
	return &v3electionpb.LeaderResponse{Header: resp.Header, Kv: resp.Kvs[0]}, nil
}

// Observe sends the leader and what follows.
func (s *Service) Observe(r *v3electionpb.LeaderRequest, stream v3electionpb.Election_ObserveServer) error {
	ctx, prefix := stream.Context(), prefixOf(r.Name)
	for {
		resp, err := s.read(ctx, firstOf(prefix))
		if err != nil {
			return err
		}
		var leader []byte
		keys := watch.Range{Start: string(prefix), End: string(endOf(prefix))}
		if len(resp.Kvs) > 0 {
			leader = resp.Kvs[0].Key
			keys = watch.Range{Start: string(leader)}
			err = stream.Send(&v3electionpb.LeaderResponse{Header: resp.Header, Kv: resp.Kvs[0]})
		}
		if err == nil {
			err = s.observe(stream, leader, keys, follower{member: s.Member, access: s.Access, prefix: prefix, start: resp.Header.Revision + 1})
		}
		if err != nil {
			return err
		}
	}
}

// observe sends the values of the leader's key until it is deleted. Without a leader it waits for the first key, whose
// owner leads.
func (s *Service) observe(stream v3electionpb.Election_ObserveServer, leader []byte, r watch.Range, f follower) error {
	ctx := stream.Context()
	return f.follow(ctx, []watch.Range{r}, func(events []*mvccpb.Event, revision int64) (bool, error) {
		for _, ev := range events {
			switch {
			case leader != nil && !bytes.Equal(ev.Kv.Key, leader):
				continue
			case ev.Type == mvccpb.Event_DELETE && leader != nil:
				return true, nil
			case ev.Type == mvccpb.Event_DELETE:
				continue
			}
			leader = ev.Kv.Key
			// The caller may have lost the permission to read it.
			if _, err := s.read(ctx, &pb.RangeRequest{Key: leader, CountOnly: true, Serializable: true}); err != nil {
				return false, err
			}
			header := &pb.ResponseHeader{Revision: revision}
			s.Member.FillHeader(header)
			if err := stream.Send(&v3electionpb.LeaderResponse{Header: header, Kv: ev.Kv}); err != nil {
				return false, err
			}
		}
		return false, nil
	})
}
