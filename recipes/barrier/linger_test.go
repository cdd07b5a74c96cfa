package barrier

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/bubble"
)

// A room stays for who comes back within roomLinger, and is closed when nobody does.
func TestRoomLingers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := new(client.Client)
		r := &room{id: roomID{name: "b"}, ready: make(chan struct{}), changed: make(chan struct{}), stop: func() bool { return true }}
		r.ctx, r.end = context.WithCancelCause(t.Context())
		close(r.ready)
		rooms.mu.Lock()
		rooms.all[r.id] = r
		rooms.mu.Unlock()

		for range 3 {
			again, err := openRoom(t.Context(), c, nil, "b", terms{})
			require.NoError(t, err)
			require.Same(t, r, again)
			<-time.After(2 * roomLinger) // in use
			r.leave()
			<-time.After(roomLinger - 1)
			synctest.Wait()
			require.NoError(t, r.ctx.Err())
		}
		<-time.After(1)
		synctest.Wait()
		require.ErrorIs(t, context.Cause(r.ctx), context.Canceled)
		rooms.mu.Lock()
		defer rooms.mu.Unlock()
		require.NotContains(t, rooms.all, r.id)
	})
}
