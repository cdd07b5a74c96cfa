package lock_test

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// longStop is the stop time of the holders below. It exceeds the breaker's stop time and RequestTimeout.
const longStop = 15 * time.Second

type acquirer func(context.Context, *client.Client) (handle, error)

func takeMutex(ctx context.Context, c *client.Client) (handle, error) {
	return lock.New(c, "l").Acquire(ctx)
}

func takeRead(ctx context.Context, c *client.Client) (handle, error) {
	return lock.NewRW(c, "l").RLock(ctx)
}

func takeWrite(ctx context.Context, c *client.Client) (handle, error) {
	return lock.NewRW(c, "l").Lock(ctx)
}

func takePermit(ctx context.Context, c *client.Client) (handle, error) {
	return lock.NewSemaphore(c, "l", 1).Acquire(ctx, 1)
}

func takeUpgraded(ctx context.Context, c *client.Client) (handle, error) {
	u, err := lock.NewRW(c, "l").ULock(ctx)
	if err != nil {
		return nil, err
	}
	return u.Upgrade(ctx)
}

func takeSet(ctx context.Context, c *client.Client) (handle, error) {
	return lock.AcquireAll(ctx, c, []string{"k", "l"})
}

func takeOnce(ctx context.Context, c *client.Client) (handle, error) {
	return lock.New(c, "l").OncePer(time.Hour).Acquire(ctx)
}

// takeTwice returns the inner handle of a reentrant lock, whose outer one is released.
func takeTwice(ctx context.Context, c *client.Client) (handle, error) {
	l := lock.New(c, "l", lock.WithReentrant())
	outer, err := l.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	inner, err := l.Acquire(outer.Context())
	if err != nil {
		return nil, err
	}
	return inner, outer.Release(ctx)
}

// breakScene is a holder of the lock "l" with a long stop time, and an operator with the defaults.
type breakScene struct {
	*testing.T
	member           *fixture.Member
	holder, operator *client.Client
	cut              func(time.Duration) // the holder
	held             handle
	token            fence.Token
	began            time.Time
	background       sync.WaitGroup
}

func withHolder(t *testing.T, take acquirer, test func(s *breakScene)) {
	bubble.Test(t, func(t *testing.T) {
		s := &breakScene{T: t, member: fixture.Start(t)}
		s.holder, s.cut = s.member.ClientWith(client.Config{SessionTTL: time.Minute, SessionStopTime: longStop})
		s.operator = s.member.Client()
		var err error
		s.held, err = take(t.Context(), s.holder)
		require.NoError(t, err)
		s.token = s.inspect().Holders[0].Token
		bubble.Sleep(time.Second)
		s.began = time.Now()
		defer s.background.Wait()
		test(s)
	})
}

func (s *breakScene) inspect() lock.Info {
	info, err := lock.Inspect(s.Context(), s.operator, "l")
	require.NoError(s, err)
	return info
}

// expectNext starts a waiter, which must get the lock at the time d of the scene.
func (s *breakScene) expectNext(c *client.Client, take acquirer, d time.Duration) {
	s.background.Go(func() {
		next, err := take(s.Context(), c)
		if assert.NoError(s, err) {
			s.assertTime(d, "the next holder starts")
			assert.NoError(s, next.Release(s.Context()))
		}
	})
	synctest.Wait()
}

// expectBreak starts a Break, which must return at the time d of the scene.
func (s *breakScene) expectBreak(d time.Duration, opts ...lock.BreakOption) {
	s.background.Go(func() {
		assert.NoError(s, lock.Break(s.Context(), s.operator, "l", s.token, opts...))
		s.assertTime(d, "Break returns")
	})
}

func (s *breakScene) assertTime(d time.Duration, event string) {
	assert.WithinRange(s, time.Now(), s.began.Add(d), s.began.Add(d+200*time.Millisecond), event)
}

func (s *breakScene) awaitNotice() {
	<-s.held.Context().Done()
	s.assertTime(0, "the holder's context ends")
	require.ErrorIs(s, context.Cause(s.held.Context()), lock.ErrBroken)
}

// Guarantee of docs/guarantees.md: Broken locks.
func TestBreakGivesTheHolderItsStopTime(t *testing.T) {
	t.Parallel()
	kinds := map[string]struct{ holder, next acquirer }{
		"mutex": {takeMutex, takeMutex}, "reader": {takeRead, takeWrite}, "writer": {takeWrite, takeRead},
		"upgraded": {takeUpgraded, takeRead}, "permit": {takePermit, takePermit}, "set": {takeSet, takeMutex},
		"once": {takeOnce, takeMutex}, "reentrant": {takeTwice, takeMutex},
	}
	for name, kind := range kinds {
		t.Run(name+"/releases", func(t *testing.T) {
			withHolder(t, kind.holder, func(s *breakScene) {
				const needs = 7 * time.Second
				s.expectNext(s.member.Client(), kind.next, needs)
				s.expectBreak(needs)
				s.awaitNotice()
				bubble.Sleep(needs)
				require.ErrorIs(s, s.held.Release(s.Context()), lock.ErrBroken)
			})
		})
		t.Run(name+"/hangs beside the next holder's goroutine", func(t *testing.T) {
			withHolder(t, kind.holder, func(s *breakScene) {
				s.expectNext(s.holder, kind.next, longStop)
				s.expectBreak(longStop)
				s.awaitNotice()
			})
		})
		t.Run(name+"/is cut off", func(t *testing.T) {
			withHolder(t, kind.holder, func(s *breakScene) {
				const silent = longStop + 500*time.Millisecond
				s.cut(20 * time.Second)
				s.expectNext(s.member.Client(), kind.next, silent)
				s.expectBreak(silent)
				<-s.held.Context().Done()
				require.ErrorIs(s, s.held.Release(s.Context()), lock.ErrBroken)
			})
		})
	}
}

func TestBreakAtOnce(t *testing.T) {
	t.Parallel()
	for _, afterBreak := range []time.Duration{0, 3 * time.Second} {
		withHolder(t, takeMutex, func(s *breakScene) {
			s.expectNext(s.holder, takeMutex, afterBreak)
			if afterBreak > 0 {
				s.expectBreak(afterBreak)
				bubble.Sleep(afterBreak)
			}
			s.expectBreak(afterBreak, lock.AtOnce())
			<-s.held.Context().Done()
			require.ErrorIs(s, context.Cause(s.held.Context()), lock.ErrBroken)
		})
	}
}

func TestSecondBreakKeepsTheStopTime(t *testing.T) {
	t.Parallel()
	withHolder(t, takeMutex, func(s *breakScene) {
		s.expectBreak(longStop)
		bubble.Sleep(5 * time.Second)
		s.expectBreak(longStop)
	})
}

func TestInterruptedBreakCompletesAndLeavesNoKey(t *testing.T) {
	t.Parallel()
	for _, take := range []acquirer{takeMutex, takeWrite, takePermit} {
		withHolder(t, take, func(s *breakScene) {
			require.NoError(s, lock.RequestRelease(s.Context(), s.operator, "l", lock.Request{}))
			ctx, cancel := context.WithTimeout(s.Context(), time.Second)
			defer cancel()
			err := lock.Break(ctx, s.operator, "l", s.token)
			require.ErrorIs(s, err, context.DeadlineExceeded)
			require.ErrorIs(s, err, client.ErrUncertain)
			require.NotEmpty(s, s.inspect().Holders[0].BrokenBy)

			bubble.Sleep(longStop)
			res, err := s.operator.Get(s.Context(), "l", client.Prefix())
			require.NoError(s, err)
			require.Empty(s, res.KVs)
		})
	}
}

func TestBreakEndsDuringAnOutage(t *testing.T) {
	t.Parallel()
	withHolder(t, takeMutex, func(s *breakScene) {
		operator, cut := s.member.CuttableClient()
		s.background.Go(func() {
			s.awaitNotice()
			bubble.Sleep(time.Second)
			cut(time.Hour)
		})
		require.ErrorIs(s, lock.Break(s.Context(), operator, "l", s.token), client.ErrUncertain)
		require.Less(s, time.Since(s.began), longStop+2*operator.RequestTimeout())
	})
}

func TestBrokenHolderHoldsWhileItStops(t *testing.T) {
	t.Parallel()
	withHolder(t, takeMutex, func(s *breakScene) {
		held := s.held.(*lock.Held)
		write := func() error {
			_, err := held.Txn().Then(client.OpPut("checkpoint", nil)).Commit(s.Context())
			return err
		}
		s.expectBreak(longStop)
		s.awaitNotice()
		require.False(s, held.Valid())
		require.NoError(s, write())
		_, err := lock.New(s.holder, "l").TryAcquire(s.Context())
		require.ErrorIs(s, err, lock.ErrHeld)
		s.background.Wait()
		require.ErrorIs(s, write(), lock.ErrBroken)
	})
}

func TestBrokenReaderDoesNotDelayOtherReaders(t *testing.T) {
	t.Parallel()
	withHolder(t, takeRead, func(s *breakScene) {
		s.expectBreak(longStop)
		s.awaitNotice()
		s.expectNext(s.holder, takeRead, 0)
	})
}

// The holder watches its key only after it has held the lock for a moment, so Downgrade is the first to see the notice.
func TestDowngradeDoesNotUndoABreak(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		writer, err := lock.NewRW(c, "l").Lock(t.Context())
		require.NoError(t, err)
		var breaking sync.WaitGroup
		defer breaking.Wait()
		breaking.Go(func() { assert.NoError(t, lock.Break(t.Context(), c, "l", writer.Token())) })
		synctest.Wait()
		_, err = writer.Downgrade(t.Context())
		require.ErrorIs(t, err, lock.ErrBroken)
		_, err = lock.NewRW(c, "l").TryRLock(t.Context())
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}

func TestBrokenWaiterLeavesAtOnce(t *testing.T) {
	t.Parallel()
	for _, take := range []acquirer{takeMutex, takeWrite, takePermit} {
		withHolder(t, take, func(s *breakScene) {
			s.background.Go(func() {
				_, err := take(s.Context(), s.member.Client())
				assert.ErrorIs(s, err, lock.ErrBroken)
			})
			synctest.Wait()
			s.token = s.inspect().Waiters[0].Token
			s.expectBreak(0)
		})
	}
}

// Typed reads of other processes know a contender by the names of these fields, and would yield a key with another as data.
func TestRecordHasItsTimesInAKnownField(t *testing.T) {
	t.Parallel()
	withHolder(t, takeMutex, func(s *breakScene) {
		kv, err := s.operator.GetOne(s.Context(), s.inspect().Holders[0].Key)
		require.NoError(s, err)
		var fields map[string]json.RawMessage
		require.NoError(s, json.Unmarshal(kv.Value, &fields))
		require.ElementsMatch(s, []string{"owner", "id", "broken"}, slices.Collect(maps.Keys(fields)))
		require.Regexp(s, `^\{"stop_time":15000000000,"since":\d+\}$`, string(fields["broken"]))
	})
}
