package rpc

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// electing is a member that has a leader after the election's duration.
type electing struct{ election time.Duration }

func (electing) Joined() bool    { return true }
func (electing) Learner() bool   { return false }
func (electing) HasLeader() bool { return false }

func (e electing) AwaitLeader(ctx context.Context, _ bool) bool {
	select {
	case <-time.After(e.election):
		return true
	case <-ctx.Done():
		return false
	}
}

func TestCallsWaitForAnElection(t *testing.T) {
	for name, c := range map[string]struct {
		election, took time.Duration
		piped          bool
		want           error
	}{
		"short":             {election: 30 * time.Millisecond, took: 30 * time.Millisecond},
		"refused in time":   {election: time.Minute, took: 500 * time.Millisecond, want: rpctypes.ErrGRPCNoLeader},
		"no wait on a pipe": {election: 30 * time.Millisecond, piped: true, want: rpctypes.ErrGRPCNoLeader},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				ctx = metadata.NewIncomingContext(ctx, metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
				if c.piped {
					ctx = context.WithValue(ctx, pipedKey{}, true)
				}
				begin := time.Now()
				_, err := Readiness{Member: electing{c.election}}.Unary(ctx, &pb.PutRequest{}, nil, func(context.Context, any) (any, error) {
					return &pb.PutResponse{}, nil
				})
				require.ErrorIs(t, err, c.want)
				require.Equal(t, c.took, time.Since(begin))
			})
		})
	}
}
