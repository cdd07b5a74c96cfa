package lock_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// A role that lacks the key of the delay or of the limit must be denied by all members of etcd, or their data would differ.
func TestAcquireComparesTheKeysThatItReads(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := fixture.NewClient(t, servertest.One(t).Endpoints(), conformance.CheckReadsOfWrites(t))

		held, err := lock.New(c, "delayed", lock.WithDelay(time.Second)).Acquire(ctx)
		require.NoError(t, err)
		require.NoError(t, held.Release(ctx))

		first, err := lock.NewSemaphore(c, "builds", 2).Acquire(ctx, 1)
		require.NoError(t, err)
		second, err := lock.NewSemaphore(c, "builds", 0).Acquire(ctx, 1)
		require.NoError(t, err)
		require.NoError(t, second.Release(ctx))
		require.NoError(t, first.Release(ctx))
	})
}
