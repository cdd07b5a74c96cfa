//go:build integration

package careless

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestLostErrorsMatchEachOther(t *testing.T) {
	require.ErrorIs(t, fmt.Errorf("wrapped: %w", queue.ErrClaimLost), pubsub.ErrLost)
	require.ErrorIs(t, fmt.Errorf("wrapped: %w", pubsub.ErrLost), queue.ErrClaimLost)
	require.NotErrorIs(t, queue.ErrClaimLost, queue.ErrCancelled)
	require.EqualError(t, queue.ErrClaimLost, "job claim is lost")
	require.EqualError(t, pubsub.ErrLost, "partition is lost")
}

// returnsAForeignLoss fails its transaction with the other recipe's error, which is an ordinary failure.
func returnsAForeignLoss(r *rig) {
	foreign := queue.ErrClaimLost
	if strings.HasPrefix(r.way.name, "Queue.") {
		foreign = pubsub.ErrLost
	}
	r.expect(outcome{calls: maxAttempts, dead: 1}, func(ctx context.Context, d *delivery, _ int) error {
		return d.commit(ctx, func(*client.Tx) error { return foreign })
	})
}
