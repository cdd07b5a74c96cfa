package client

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// The first attempt of a grant is slow and has an unknown outcome, and the second one is slow too.
func TestSessionCountsFromItsFirstGrantRequest(t *testing.T) {
	const slowness = 300 * time.Millisecond
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		fake.members["a"].set(func(m *fakeMember) {
			m.slow = func(method string) time.Duration {
				if method == "LeaseGrant" {
					return slowness
				}
				return 0
			}
			m.drop = func(method string, n int) (before, after error) {
				if method == "LeaseGrant" && n == 1 {
					return rpctypes.ErrGRPCTimeout, nil
				}
				return nil, nil
			}
		})
		began := time.Now()
		s, err := c.NewSession(ctx)
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(began), 2*slowness)
		require.Equal(t, lostAfter-time.Since(began), s.Remaining())
	})
}
