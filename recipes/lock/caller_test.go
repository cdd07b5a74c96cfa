package lock_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func callFor(t *testing.T, pid int) context.Context {
	return caller.With(t.Context(), caller.Process{Host: "web", PID: pid})
}

// holderOf returns the only holder of the lock "l".
func holderOf(t *testing.T, c *client.Client) lock.Contender {
	t.Helper()
	info, err := lock.Inspect(t.Context(), c, "l")
	require.NoError(t, err)
	require.Len(t, info.Holders, 1)
	return info.Holders[0]
}

func TestDefaultOwnerIsTheCaller(t *testing.T) {
	kinds := map[string]acquirer{"mutex": takeMutex, "writer": takeWrite, "permit": takePermit, "set": takeSet}
	for name, take := range kinds {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := fixture.Start(t).Client()
				for _, call := range []struct {
					ctx       context.Context
					owner, id string
				}{
					{callFor(t, 1), "web/1", ""},
					{t.Context(), caller.Self().String(), lock.ProcessID()},
					{callFor(t, 2), "web/2", ""},
					{caller.With(t.Context(), caller.Self()), caller.Self().String(), ""}, // as in two containers of a pod
				} {
					h, err := take(call.ctx, c)
					require.NoError(t, err)
					holder := holderOf(t, c)
					require.Equal(t, call.owner, holder.Owner)
					require.Equal(t, call.id, holder.OwnerID)
					require.NoError(t, h.Release(t.Context()))
				}
			})
		})
	}
}

func TestCallersOfOneSessionSeeEachOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		l := lock.New(c, "l")
		h, err := l.Acquire(callFor(t, 1))
		require.NoError(t, err)
		_, err = l.TryAcquire(callFor(t, 2))
		require.ErrorContains(t, err, `is held by "web/1"`)
		require.NoError(t, h.Release(t.Context()))

		h, err = lock.New(c, "l", lock.WithOwner("backup")).Acquire(callFor(t, 2))
		require.NoError(t, err)
		require.Equal(t, "backup", holderOf(t, c).Owner)
		require.NoError(t, h.Release(t.Context()))
	})
}

// Two containers can have the same host name and process id, so the mark of one must not let the other pass.
func TestCallerIsNoIdentityForTheDelay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		h, err := lock.New(c, "l", lock.WithDelay(time.Minute)).Acquire(callFor(t, 1))
		require.NoError(t, err)
		mark, err := c.GetOne(t.Context(), "l.delay")
		require.NoError(t, err)
		require.NotContains(t, string(mark.Value), "owner")
		require.NoError(t, h.Release(t.Context()))
	})
}
