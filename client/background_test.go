package client

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCloseEndsAndWaitsForBackgroundWork(t *testing.T) {
	inBubble(t, 1, nil, func(_ context.Context, _ *fakeCluster, c *Client) {
		var cause error
		require.NoError(t, c.Go(func(ctx context.Context) {
			<-ctx.Done()
			pass(time.Second)
			cause = context.Cause(ctx)
		}))
		require.NoError(t, c.Close())
		require.ErrorIs(t, cause, ErrClosed)
		require.ErrorIs(t, c.Go(func(context.Context) { t.Error("it runs after Close") }), ErrClosed)
	})
}
