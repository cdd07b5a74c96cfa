package lock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// handOverAfter lets take wait so long for the lock "l", and returns its handle at the moment of the grant.
func handOverAfter(t *testing.T, wait time.Duration, first, second *client.Client, take acquirer) handle {
	t.Helper()
	h, err := takeMutex(t.Context(), first)
	require.NoError(t, err)
	next := make(chan handle)
	go func() {
		h, err := take(t.Context(), second)
		assert.NoError(t, err)
		next <- h
	}()
	bubble.Sleep(wait)
	info, err := lock.Inspect(t.Context(), first, "l")
	require.NoError(t, err)
	for _, waiter := range info.Waiters {
		require.Zero(t, waiter.Since)
	}
	require.NoError(t, h.Release(t.Context()))
	return <-next
}

// storedKey returns the key of the holder of "l".
func storedKey(t *testing.T, c *client.Client) client.KV {
	t.Helper()
	kv, err := c.GetOne(t.Context(), holderOf(t, c).Key)
	require.NoError(t, err)
	return kv
}

func TestFreeLockHasItsTimeWithoutAnotherWrite(t *testing.T) {
	tryMutex := func(ctx context.Context, c *client.Client) (handle, error) { return lock.New(c, "l").TryAcquire(ctx) }
	for name, take := range map[string]acquirer{"acquire": takeMutex, "try": tryMutex, "set": takeSet} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				m := fixture.Start(t)
				c := m.Client()
				for range 10 { // a lock that is always free is created by another request
					h, err := take(t.Context(), c)
					require.NoError(t, err)
					acquired := time.Now().Truncate(time.Second)
					require.WithinDuration(t, acquired, holderOf(t, c).Since, 0)

					bubble.Sleep(5 * time.Second)
					kv := storedKey(t, c)
					require.Equal(t, kv.CreateRevision, kv.ModRevision)
					_, err = lock.New(m.Client(), "l").TryAcquire(t.Context())
					require.ErrorContains(t, err, kv.Key+" since "+acquired.UTC().Format(time.RFC3339))
					require.NoError(t, h.Release(t.Context()))
				}
			})
		})
	}
}

func TestShortWaitCostsNoWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		c := m.Client()
		h := handOverAfter(t, 900*time.Millisecond, c, m.Client(), takeMutex)
		acquired := time.Now()
		bubble.Sleep(time.Minute)
		require.WithinRange(t, holderOf(t, c).Since, acquired.Add(-2*time.Second), acquired)
		kv := storedKey(t, c)
		require.Equal(t, kv.CreateRevision, kv.ModRevision)
		require.NoError(t, h.Release(t.Context()))
	})
}

func TestLongWaitIsNotCountedAsHeld(t *testing.T) {
	for name, take := range map[string]acquirer{"mutex": takeMutex, "set": takeSet} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				m := fixture.Start(t)
				c := m.Client()
				h := handOverAfter(t, time.Minute, c, m.Client(), take)
				acquired := time.Now().Truncate(time.Second)
				synctest.Wait()
				kv := storedKey(t, c)
				require.Equal(t, kv.CreateRevision, kv.ModRevision, "nothing is written in a wait or a handover")

				bubble.Sleep(2 * time.Second)
				require.WithinDuration(t, acquired, holderOf(t, c).Since, 0)
				require.NoError(t, h.(interface{ Check(context.Context) error }).Check(t.Context()))
				require.NoError(t, h.Release(t.Context()))
			})
		})
	}
}

func TestWaitWithinASessionIsNotCountedAsHeld(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		h := handOverAfter(t, time.Minute, c, c, takeMutex)
		require.WithinDuration(t, time.Now().Truncate(time.Second), holderOf(t, c).Since, 0)
		require.NoError(t, h.Release(t.Context()))
	})
}

func TestOutageIsNotCountedAsHeld(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, cut := fixture.Start(t).CuttableClient()
		_, err := c.Session(t.Context())
		require.NoError(t, err)
		cut(3 * time.Second)
		asked := time.Now()
		h, err := takeMutex(t.Context(), c)
		require.NoError(t, err)
		acquired := time.Now()
		require.GreaterOrEqual(t, acquired.Sub(asked), 3*time.Second)
		bubble.Sleep(2 * time.Second)
		require.WithinDuration(t, acquired.Truncate(time.Second), holderOf(t, c).Since, 0)
		require.NoError(t, h.Release(t.Context()))
	})
}

func TestTimeDoesNotRepeatARequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		c := m.Client()
		h := handOverAfter(t, time.Minute, c, m.Client(), takeMutex).(*lock.Held)
		require.NoError(t, lock.RequestRelease(t.Context(), c, "l", lock.Request{Reason: "deploy"}))
		require.Equal(t, "deploy", (<-h.ReleaseRequested()).Reason)
		bubble.Sleep(time.Minute)
		require.Empty(t, h.ReleaseRequested())
		require.NotNil(t, holderOf(t, c).Request)
		require.NoError(t, h.Release(t.Context()))
	})
}
