package locktest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// The session of one that waits ends: it is told, and those behind it go on.
func testRWWaiterSession(t *testing.T, h *harness) {
	s := h.NewSession(h.NewClient(client.Config{}))
	first, err := h.rw().RLock(h.Ctx)
	require.NoError(t, err)
	w := h.wlock(h.rw(lock.WithSession(s)), 2)
	r := h.rlock(h.rw(), 3)
	require.NoError(t, s.Close(h.Ctx))
	require.ErrorIs(t, lostReason(t, w.MustFail()), client.ErrSessionClosed)
	gone(h, r.MustSucceed())

	// The session of a reader who waits, and of a writer who has the lock.
	s = h.NewSession(h.NewClient(client.Config{}))
	gone(h, first)
	holder, err := h.rw(lock.WithSession(s)).Lock(h.Ctx)
	require.NoError(t, err)
	waiting := h.NewSession(h.NewClient(client.Config{}))
	r1 := h.rlock(h.rw(lock.WithSession(waiting)), 2)
	r2 := h.rlock(h.rw(), 3)
	require.NoError(t, h.Client.Revoke(h.Ctx, waiting.ID()))
	require.ErrorIs(t, r1.MustFail(), lock.ErrLost)
	r2.MustBePending()
	require.NoError(t, h.Client.Revoke(h.Ctx, s.ID()))
	require.ErrorIs(t, h.AwaitDone(holder.Context()), lock.ErrLost)
	gone(h, r2.MustSucceed())
}

// One that waits gives up: those behind it go on, those before it do not care.
func testRWCancel(t *testing.T, h *harness) {
	first, err := h.rw().RLock(h.Ctx)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(h.Ctx)
	l := h.rw()
	w := conformance.Start(h.Env, func() (*lock.WriteHeld, error) { return l.Lock(ctx) })
	h.AwaitKeys("job/", 2)
	r := h.rlock(h.rw(), 3)
	w.Cancel(cancel)
	gone(h, r.MustSucceed())
	require.True(t, first.Valid())
	gone(h, first)
	h.AwaitKeys("job/", 0)
}
