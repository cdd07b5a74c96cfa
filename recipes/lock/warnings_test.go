package lock_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestOverriddenLimitIsLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, warnings := fixture.Start(t).WarningClient()
		require.NoError(t, lock.NewSemaphore(c, "a", 0).SetLimit(t.Context(), 4))
		for limit, want := range map[int64]string{0: "^$", 4: "^$", 8: "stored=4 given=8"} {
			_, err := lock.NewSemaphore(c, "a", limit).Acquire(t.Context(), 1)
			require.NoError(t, err)
			require.Regexp(t, want, warnings())
		}
	})
}

func TestWaitOfAPermitHolderIsLogged(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]lock.Option{nil, {lock.WithBarging()}} {
		bubble.Test(t, func(t *testing.T) {
			c, warnings := fixture.Start(t).WarningClient()
			s := lock.NewSemaphore(c, "a", 2, opts...)
			p, err := s.Acquire(t.Context(), 1)
			require.NoError(t, err)
			ctx, cancel := context.WithTimeout(p.Context(), time.Second)
			defer cancel()
			_, err = s.Acquire(ctx, 1)
			require.NoError(t, err)
			require.Empty(t, warnings())
			_, err = s.Acquire(ctx, 1)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Contains(t, warnings(), "deadlock")
		})
	}
}
