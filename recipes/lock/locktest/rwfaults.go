package locktest

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/clienttest"
	"github.com/latchkey-go/latchkey/internal/conformance"
	"github.com/latchkey-go/latchkey/internal/conformance/fault"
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

// The caller gives up at the k-th request, for every k.
func testRWCancelAnywhere(t *testing.T, h *harness) {
	fault.CancelEach(h.Env, 6, func(ctx context.Context, w *clienttest.Wire, _ int) error {
		reader, err := lock.NewRW(h.Client, "job").RLock(h.Ctx)
		require.NoError(t, err)
		c := h.NewClient(w.Config())
		u := conformance.Start(h.Env, func() (*lock.WriteHeld, error) { return lockInSteps(ctx, lock.NewRW(c, "job")) })
		u.AwaitKeysOrDone("job/", 2) // the reader leaves when it is waited for
		gone(h, reader)
		held, err := u.Wait()
		if err == nil {
			gone(h, held)
		}
		h.AwaitKeys("job/", 0)
		require.NoError(t, c.Close())
		return err
	})
}

// lockInSteps becomes upgradeable, then a writer, a reader, and a writer anew.
func lockInSteps(ctx context.Context, l *lock.RWLock) (*lock.WriteHeld, error) {
	u, err := l.ULock(ctx)
	if err != nil {
		return nil, err
	}
	w, err := u.Upgrade(ctx)
	if err == nil {
		_, err = w.Downgrade(ctx)
	}
	err = errors.Join(err, u.Release(context.WithoutCancel(ctx)))
	if err != nil {
		return nil, err
	}
	return l.Lock(ctx)
}

// Every answer in turn is lost, and every request.
func testRWEveryAnswerDropped(t *testing.T, h *harness) {
	fault.LoseEach(h.Env, 12, func(w *clienttest.Wire, _ int) {
		c := h.NewClient(w.Config())
		h.everyKindOfRW(lock.NewRW(c, "job"))
		h.AwaitKeys("job/", 0)
		require.NoError(t, c.Close())
	})
}

func (h *harness) everyKindOfRW(mine *lock.RWLock) {
	h.T.Helper()
	theirs := lock.NewRW(h.Client, "job")
	reader, err := theirs.RLock(h.Ctx)
	require.NoError(h.T, err)
	_, err = mine.TryLock(h.Ctx)
	require.ErrorIs(h.T, err, lock.ErrHeld)
	r, err := mine.TryRLock(h.Ctx)
	gone(h, got(h, r, err))

	u, err := mine.ULock(h.Ctx)
	require.NoError(h.T, err)
	upgrade := conformance.Start(h.Env, func() (*lock.WriteHeld, error) { return u.Upgrade(h.Ctx) })
	h.awaitMode("job/", "upgraded")
	behind := h.rlock(theirs, 3)
	gone(h, reader)
	w := upgrade.MustSucceed()
	behind.MustBePending()
	require.Equal(h.T, u.Token(), w.Token())
	_, err = w.Downgrade(h.Ctx)
	require.NoError(h.T, err)
	reader = behind.MustSucceed()
	gone(h, w)

	writer := h.wlock(mine, 2)
	gone(h, reader)
	w = writer.MustSucceed()
	behind = h.rlock(theirs, 2)
	behind.MustBePending()
	gone(h, w)
	gone(h, behind.MustSucceed())
}
