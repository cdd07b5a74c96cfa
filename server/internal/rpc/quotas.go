package rpc

import (
	"context"
	"errors"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// QuotaBackend is the member as the quota service sees it.
type QuotaBackend interface {
	// Propose is as in [Store], and Confirm as in [AuthBackend].
	Propose(ctx context.Context, c state.Command) (proto.Message, error)
	Confirm(ctx context.Context) error
	ClusterVersion() int
	// Quotas returns the quotas as they are applied here, ascending by prefix.
	Quotas() []state.Quota
}

// Quotas is the service for the quotas of prefixes.
type Quotas struct {
	latchkeyv1.UnimplementedQuotasServer
	backend QuotaBackend
	guard   *Guard
}

// NewQuotas returns the service.
func NewQuotas(b QuotaBackend, g *Guard) *Quotas { return &Quotas{backend: b, guard: g} }

// Set implements latchkeyv1.QuotasServer.
func (s *Quotas) Set(ctx context.Context, r *latchkeyv1.SetQuotaRequest) (*latchkeyv1.SetQuotaResponse, error) {
	if err := s.change(ctx, state.Command{Kind: state.KindQuotaSet, Request: r}); err != nil {
		return nil, err
	}
	return &latchkeyv1.SetQuotaResponse{}, nil
}

// Remove implements latchkeyv1.QuotasServer.
func (s *Quotas) Remove(ctx context.Context, r *latchkeyv1.RemoveQuotaRequest) (*latchkeyv1.RemoveQuotaResponse, error) {
	if err := s.change(ctx, state.Command{Kind: state.KindQuotaRemove, Request: r}); err != nil {
		return nil, err
	}
	return &latchkeyv1.RemoveQuotaResponse{}, nil
}

// List implements latchkeyv1.QuotasServer.
func (s *Quotas) List(ctx context.Context, _ *latchkeyv1.ListQuotasRequest) (*latchkeyv1.QuotaList, error) {
	if err := s.confirmVersion(ctx); err != nil {
		return nil, err
	}
	list := new(latchkeyv1.QuotaList)
	for _, q := range s.backend.Quotas() {
		list.Quotas = append(list.Quotas, q.Message())
	}
	return list, nil
}

// Usage implements latchkeyv1.QuotasServer.
func (s *Quotas) Usage(ctx context.Context, r *latchkeyv1.QuotaUsageRequest) (*latchkeyv1.QuotaList, error) {
	users := s.guard.backend.Auth()
	var user string
	if users.Enabled() {
		id, err := s.guard.identify(ctx, users)
		if err != nil {
			return nil, wireError(err)
		}
		user = id.User
	}
	prefix := string(r.GetPrefix())
	list := new(latchkeyv1.QuotaList)
	for _, q := range s.backend.Quotas() {
		outer, inner := min(prefix, q.Prefix), max(prefix, q.Prefix)
		if strings.HasPrefix(inner, outer) && users.HasAccessBelow(user, inner) {
			list.Quotas = append(list.Quotas, q.Message())
		}
	}
	return list, nil
}

// change sends a command about a quota through the log.
func (s *Quotas) change(ctx context.Context, c state.Command) error {
	if err := s.confirmVersion(ctx); err != nil {
		return err
	}
	_, err := s.backend.Propose(ctx, c)
	switch {
	case errors.Is(err, state.ErrQuotaInvalid):
		return status.Errorf(codes.InvalidArgument, "latchkey: %v", err)
	case errors.Is(err, state.ErrQuotaNotFound):
		return status.Errorf(codes.NotFound, "latchkey: %v", err)
	}
	return wireError(err)
}

// confirmVersion catches up with the cluster, and fails unless all members know quotas.
func (s *Quotas) confirmVersion(ctx context.Context) error {
	if err := s.backend.Confirm(ctx); err != nil {
		return wireError(err)
	}
	if v := s.backend.ClusterVersion(); v < int(state.ClusterVersion5) {
		return status.Errorf(codes.FailedPrecondition, "latchkey: quotas need cluster version %d, and the cluster is at version %d: "+
			"run all members without --max-cluster-version", state.ClusterVersion5, v)
	}
	return nil
}

// quotaStatus is etcd's no-space error, whose text clients compare, with the quota as its detail.
func quotaStatus(q state.Quota) error {
	detailed, err := status.Convert(rpctypes.ErrGRPCNoSpace).WithDetails(q.Message())
	if err != nil {
		return rpctypes.ErrGRPCNoSpace
	}
	return detailed.Err()
}
