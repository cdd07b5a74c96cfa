package client

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A repeated commit that no member serves says nothing about the first one, which may still be applied.
func TestCommitStaysUncertainUntilAResponse(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		tx := c.Begin(ctx)
		require.NoError(t, add1(tx))
		onTxn(fake, 1, errLost, nil)
		_, err := tx.Commit(ctx)
		require.ErrorIs(t, err, ErrUncertain)

		member := fake.members["a"]
		member.set(func(m *fakeMember) { m.noLeader = true })
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = tx.Commit(short)
		require.ErrorIs(t, err, ErrNoLeader)
		require.ErrorIs(t, err, ErrUncertain)

		member.set(func(m *fakeMember) { m.noLeader = false })
		_, err = tx.Commit(ctx)
		require.NoError(t, err)
		require.Equal(t, "1", fake.value("n"))
	})
}
