package barrier

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// A shared watch is used again within watchLinger, and closed after that.
func TestWatchLingers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := new(client.Client)
		sw := &sharedWatch{id: watchID{name: "b"}, ready: make(chan struct{}), tracker: newTracker("b")}
		sw.registration.stop = func() bool { return true }
		sw.ctx, sw.end = context.WithCancelCause(t.Context())
		close(sw.ready)
		watches.mu.Lock()
		watches.all[sw.id] = sw
		watches.mu.Unlock()

		for range 3 {
			again, err := watches.open(t.Context(), c, nil, "b", terms{})
			require.NoError(t, err)
			require.Same(t, sw, again)
			<-time.After(2 * watchLinger) // in use
			watches.release(sw)
			<-time.After(watchLinger - 1)
			synctest.Wait()
			require.NoError(t, sw.ctx.Err())
		}
		<-time.After(1)
		synctest.Wait()
		require.ErrorIs(t, context.Cause(sw.ctx), context.Canceled)
		watches.mu.Lock()
		defer watches.mu.Unlock()
		require.NotContains(t, watches.all, sw.id)
	})
}
