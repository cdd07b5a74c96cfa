package client

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTooDeepTransactionIsRefusedAtOnce(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, _ *fakeCluster, c *Client) {
		op := OpPut("k", nil)
		for range 3000 {
			op = OpTxn(nil, []Op{OpTxn(nil, nil, []Op{op})}, nil)
		}
		_, err := c.Txn().Then(op).Commit(ctx)
		require.ErrorIs(t, err, ErrTooManyOps)
		require.NotErrorIs(t, err, ErrUncertain)
		require.ErrorContains(t, err, "6000 levels of nesting; the limit is 4096")
	})
}
