package rpc

import (
	"context"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// renewing is a client with so many renewals, and a member whose quorum answers when all else waits.
type renewing struct {
	pb.Lease_LeaseKeepAliveServer
	Store
	Lessor
	left, answered int
	rounds         []int
}

func (*renewing) Context() context.Context                { return context.Background() }
func (*renewing) FillHeader(*pb.ResponseHeader)           {}
func (r *renewing) Send(*pb.LeaseKeepAliveResponse) error { r.answered++; return nil }

func (r *renewing) Recv() (*pb.LeaseKeepAliveRequest, error) {
	if r.left--; r.left < 0 {
		return nil, io.EOF
	}
	return &pb.LeaseKeepAliveRequest{ID: 1}, nil
}

func (r *renewing) RenewAll(_ context.Context, ids []int64) ([]int64, error) {
	synctest.Wait()
	r.rounds = append(r.rounds, len(ids))
	return ids, nil
}

func TestRenewalsShareARoundOfTheQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const n = 2*renewalsMax + 1
		r := &renewing{left: n}
		guard := NewGuard(&behind{Machine: state.New(state.Config{})}, nil, Limits{}, nil, slog.New(slog.DiscardHandler))
		require.NoError(t, NewLease(r, r, nil, guard, nil).LeaseKeepAlive(r))
		require.Equal(t, n, r.answered)
		require.Len(t, r.rounds, 3)
	})
}
