package membership_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestWaitForATakenIDLogsNoRecovery(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m, ctx := fixture.Start(t), t.Context()
		c, warnings := m.WarningClient()
		first, err := membership.Join(ctx, m.Client(), "g", "a", 0)
		require.NoError(t, err)
		_, err = membership.Join(ctx, c, "g", "a", 0)
		require.ErrorIs(t, err, membership.ErrDuplicateID)
		require.ErrorContains(t, err, "WithWait")

		joined := make(chan error, 1)
		go func() {
			_, err := membership.Join(ctx, c, "g", "a", 0, membership.WithWait())
			joined <- err
		}()
		m.Elapse(time.Minute)
		log := warnings()
		require.Contains(t, log, "cannot maintain key")
		require.NotContains(t, log, "errors have stopped")
		require.NoError(t, first.Leave(ctx))
		require.NoError(t, <-joined)
	})
}
