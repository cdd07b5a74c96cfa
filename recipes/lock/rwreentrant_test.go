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

func TestReentrantReaderPassesAWaitingWriter(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m, ctx := fixture.Start(t), t.Context()
		c := m.Client()
		rw := lock.NewRW(c, "a", lock.WithReentrant())
		outer, err := rw.RLock(ctx)
		require.NoError(t, err)
		wrote := make(chan error, 1)
		go func() { wrote <- rw.Do(ctx, func(context.Context, *lock.WriteHeld) error { return nil }) }()
		m.Elapse(time.Second)
		inner, err := rw.RLock(outer.Context())
		require.NoError(t, err)

		_, err = rw.Lock(inner.Context())
		require.ErrorIs(t, err, lock.ErrWouldDeadlock, "a reader does not become a writer")
		_, err = lock.NewRW(c, "a").RLock(inner.Context())
		require.ErrorIs(t, err, lock.ErrWouldDeadlock, "both calls need the option")
		_, err = lock.NewRW(m.Client(), "a", lock.WithReentrant()).RLock(inner.Context())
		require.ErrorIs(t, err, lock.ErrWouldDeadlock, "both calls need the same session")
		_, err = lock.New(c, "a", lock.WithReentrant()).Acquire(inner.Context())
		require.ErrorIs(t, err, lock.ErrWouldDeadlock, "a reader does not become an exclusive lock")

		require.NoError(t, outer.Release(ctx))
		require.NoError(t, inner.Check(ctx))
		require.Empty(t, wrote)
		require.NoError(t, inner.Release(ctx))
		require.NoError(t, <-wrote)
	})
}

func TestReentrantWriter(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, ctx := fixture.Start(t).Client(), t.Context()
		rw := lock.NewRW(c, "a", lock.WithReentrant())
		upgrade := func(ctx context.Context) (*lock.WriteHeld, error) {
			u, err := rw.ULock(ctx)
			require.NoError(t, err)
			_, err = rw.Lock(u.Context())
			require.ErrorIs(t, err, lock.ErrWouldDeadlock, "it does not write yet")
			return u.Upgrade(ctx)
		}
		for _, write := range []func(context.Context) (*lock.WriteHeld, error){rw.TryLock, upgrade} {
			outer, err := write(ctx)
			require.NoError(t, err)
			require.NoError(t, rw.Do(outer.Context(), func(nested context.Context, inner *lock.WriteHeld) error {
				require.Equal(t, outer.Token(), inner.Token())
				require.NoError(t, rw.RDo(nested, func(ctx context.Context, h *lock.Held) error { return h.Check(ctx) }))
				for _, w := range []*lock.WriteHeld{inner, outer} {
					_, err := w.Downgrade(ctx)
					require.ErrorIs(t, err, lock.ErrMode, "the other handle still writes")
					require.NoError(t, w.Check(ctx))
				}
				return inner.Release(ctx) // Do releases it a second time
			}))
			require.True(t, outer.Valid())
			require.NoError(t, outer.Check(ctx))
			reader, err := outer.Downgrade(ctx)
			require.NoError(t, err)
			_, err = rw.Lock(reader.Context())
			require.ErrorIs(t, err, lock.ErrWouldDeadlock, "it no longer writes")
			require.NoError(t, outer.Release(ctx))
		}

		outer, err := rw.TryLock(ctx)
		require.NoError(t, err)
		inner, err := rw.TryLock(outer.Context())
		require.NoError(t, err)
		require.NoError(t, outer.Release(ctx))
		require.False(t, outer.Valid())
		require.NoError(t, lock.Break(ctx, c, "a", inner.Token()))
		<-inner.Context().Done()
		require.ErrorIs(t, context.Cause(inner.Context()), lock.ErrLost)
	})
}

func TestUpgradeExcludesNestedReaders(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, ctx := fixture.Start(t).Client(), t.Context()
		rw := lock.NewRW(c, "a", lock.WithReentrant())
		u, err := rw.ULock(ctx)
		require.NoError(t, err)
		reader, err := rw.RLock(u.Context())
		require.NoError(t, err)
		brief, cancel := context.WithTimeout(u.Context(), time.Second)
		defer cancel()
		_, err = u.Upgrade(brief)
		require.ErrorIs(t, err, context.DeadlineExceeded, "it waits for the reader")
		_, err = u.Upgrade(reader.Context())
		require.ErrorIs(t, err, lock.ErrWouldDeadlock)

		require.NoError(t, reader.Release(ctx))
		w, err := u.Upgrade(u.Context())
		require.NoError(t, err)
		_, err = rw.RLock(u.Context())
		require.ErrorIs(t, err, lock.ErrWouldDeadlock, "a late reader is not nested in the writer")
		_, err = w.Downgrade(ctx)
		require.NoError(t, err)
		reader, err = rw.RLock(u.Context())
		require.NoError(t, err)
		require.Equal(t, u.Token(), reader.Token())
	})
}
