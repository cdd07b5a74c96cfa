package lock_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestUpgradeDoesNotWaitForItsCaller(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		rw := lock.NewRW(fixture.Start(t).Client(), "a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		u, err := rw.ULock(ctx)
		require.NoError(t, err)
		require.ErrorIs(t, rw.RDo(ctx, func(ctx context.Context, _ *lock.Held) error {
			_, err := u.Upgrade(ctx)
			return err
		}), lock.ErrWouldDeadlock)
		_, err = u.Upgrade(u.Context())
		require.NoError(t, err)
	})
}

func TestLockDoesNotWaitForItsCallersLeadership(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := election.New[string](c, "a").Run(ctx, "", func(ctx context.Context, _ *election.Leadership[string]) error {
			_, err := lock.New(c.Namespace("other/"), "a").Acquire(ctx)
			require.NoError(t, err)
			_, err = lock.New(c, "a").Acquire(ctx)
			return err
		})
		require.ErrorIs(t, err, lock.ErrWouldDeadlock)
	})
}
