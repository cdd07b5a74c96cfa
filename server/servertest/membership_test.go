//go:build integration

package servertest_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestAnnounceWaitsUntilTheClusterCountsAsHealthy(t *testing.T) {
	var calls atomic.Int64
	refuseOnce := func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if strings.HasSuffix(info.FullMethod, "/MemberAdd") && calls.Add(1) == 1 {
			return nil, rpctypes.ErrGRPCUnhealthy
		}
		return next(ctx, req)
	}
	c := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
		c.Extensions.UnaryInterceptors = []grpc.UnaryServerInterceptor{refuseOnce}
	}))
	require.Equal(t, 1, c.Announce(true))
	require.EqualValues(t, 2, calls.Load())
}
