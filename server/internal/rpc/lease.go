package rpc

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Lease serves grants, revocations, renewals and questions about leases.
type Lease struct {
	store  Store
	lessor Lessor
	node   Node
	guard  *Guard
	budget *admission.Budget

	lastID    atomic.Int64 // that this member has chosen
	receivers sync.WaitGroup
	pb.UnsafeLeaseServer
}

// NewLease returns the Lease service. Lists of leases and of their keys are charged to budget.
func NewLease(store Store, lessor Lessor, node Node, guard *Guard, budget *admission.Budget) *Lease {
	s := &Lease{store: store, lessor: lessor, node: node, guard: guard, budget: budget}
	s.lastID.Store(rand.Int64())
	return s
}

// listItemBytes is what a lease or key in a list is charged, beside the key's own bytes.
const listItemBytes = 48

// Wait returns when no goroutine of the service runs any more. They end when gRPC ends their streams, so Wait is for
// after the server has stopped.
func (s *Lease) Wait() { s.receivers.Wait() }

var _ pb.LeaseServer = (*Lease)(nil)

// LeaseGrant creates a lease. Its TTL is raised to the least one that survives
// an election, and an id is chosen when none is given: both before the request
// enters the log, so that every member applies the same.
func (s *Lease) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	granting, err := s.budget.AdmitLease(ctx)
	if err != nil {
		return nil, err
	}
	defer granting.Release()
	grant := &pb.LeaseGrantRequest{ID: r.ID, TTL: r.TTL}
	s.complete(grant)
	return proposeInTurn[*pb.LeaseGrantResponse](ctx, s.budget, s.store, state.Command{Kind: state.KindLeaseGrant, Request: grant})
}

// leaseIDStep is how far apart the ids are that a member chooses, at most. They ascend
// from a random start, so that the grants of one checkpoint are on a few pages of its
// file and not on all; and by random steps, so that two members' do not run into
// each other should their stretches ever meet.
const leaseIDStep = 1 << 24

// complete fills in what is left to the member.
func (s *Lease) complete(grant *pb.LeaseGrantRequest) {
	grant.TTL = max(grant.TTL, s.lessor.MinTTL())
	for grant.ID == 0 {
		grant.ID = s.lastID.Add(1+rand.Int64N(leaseIDStep)) & math.MaxInt64
	}
}

// LeaseRevoke ends a lease and deletes its keys in one revision.
func (s *Lease) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	c := state.Command{Kind: state.KindLeaseRevoke, Request: r}
	return proposeInTurn[*pb.LeaseRevokeResponse](ctx, s.budget, s.store, c)
}

// LeaseTimeToLive tells what is left of a lease; -1 for one that is unknown.
func (s *Lease) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	resp := &pb.LeaseTimeToLiveResponse{Header: &pb.ResponseHeader{}, ID: r.ID, TTL: -1}
	st, err := s.lessor.TimeToLive(ctx, r.ID, r.Keys)
	switch {
	case errors.Is(err, state.ErrLeaseNotFound):
	case err != nil:
		return nil, wireError(err)
	default:
		resp.TTL, resp.GrantedTTL = st.Remaining, st.Granted
		bytes := 0
		for _, key := range st.Keys {
			bytes += len(key) + listItemBytes
		}
		if err := s.budget.ReserveResponse(ctx, int64(bytes)); err != nil {
			return nil, err
		}
		for _, key := range st.Keys {
			resp.Keys = append(resp.Keys, []byte(key))
		}
		if err := s.guard.Keys(ctx, resp.Keys); err != nil {
			return nil, wireError(err)
		}
	}
	s.store.FillHeader(resp.Header)
	return resp, nil
}

// LeaseLeases lists the leases.
func (s *Lease) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	ids := s.lessor.Leases()
	if err := s.budget.ReserveResponse(ctx, int64(len(ids)*listItemBytes)); err != nil {
		return nil, err
	}
	resp := &pb.LeaseLeasesResponse{Header: newHeader(s.store)}
	for _, id := range ids {
		resp.Leases = append(resp.Leases, &pb.LeaseStatus{ID: id})
	}
	return resp, nil
}
