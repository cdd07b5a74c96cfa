//go:build integration

package careless

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// functionRows are the careless functions.
var functionRows = []struct {
	name  string
	needs holdTrait
	test  func(*stage)
}{
	{"fails", guards, endsBadly(func() error { return errCareless })},
	{"panics", guards, endsBadly(func() error { panic(errCareless) })},
	{"calls Goexit", guards, endsBadly(func() error { runtime.Goexit(); return nil })},
	{"returns a typed nil", guards, endsBadly(func() error { return (*nilError)(nil) })},
	{"returns at once", guards, returnsAtOnce},
	{"returns another lock's loss", guards, returnsAnotherLoss},
	{"returns a transient error", repeats, goesOnAfter(fmt.Errorf("%w: %w", errCareless, client.ErrUnavailable))},
	{"always fails", endures, goesOnAfter(errCareless)},
	{"fails to save at the end", guards, failsToSave},
	{"keeps its context and transaction", guards, keepsItsHold},
	{"hangs", 0, hangsThroughClose},
	{"closes its client", 0, closesItsClient},
	{"calls itself", nests, callsItself},
	{"leaves a call for later", nests, callsLater},
}

// Guarantee of client: Faulty functions.
func TestCarelessFunctions(t *testing.T) {
	for _, row := range functionRows {
		suitable := slices.DeleteFunc(slices.Clone(holds), func(h hold) bool { return h.traits&row.needs != row.needs })
		for _, h := range suitable {
			t.Run(row.name+"/"+h.name, func(t *testing.T) {
				t.Parallel()
				bubble.Test(t, func(t *testing.T) { row.test(newStage(t, h, false)) })
			})
		}
	}
}

func endsBadly(end func() error) func(*stage) {
	return func(s *stage) {
		s.startHolder(func(context.Context, func() *client.GuardedTxn) error { return end() })
		s.member.Elapse(time.Second)
		if s.hold.traits&endures != 0 {
			require.Greater(s, s.holderCalls.Load(), int32(1))
			s.holder.cancel()
		}
		<-s.holder.done
		s.startRival()
		s.requireRivalSoon()
	}
}

// requireModerateRate lets a minute pass.
func (s *stage) requireModerateRate() {
	s.member.Elapse(time.Minute)
	require.Less(s, s.holderCalls.Load(), int32(40))
}

func returnsAtOnce(s *stage) {
	s.startHolder(func(context.Context, func() *client.GuardedTxn) error { return nil })
	s.requireModerateRate()
}

func returnsAnotherLoss(s *stage) {
	other, err := lock.New(s.holder.client, "other").Acquire(s.Context())
	require.NoError(s, err)
	_, err = s.rival.client.Delete(s.Context(), other.Key())
	require.NoError(s, err)
	s.startHolder(func(ctx context.Context, _ func() *client.GuardedTxn) error { return other.Check(ctx) })
	s.requireModerateRate()
	require.Equal(s, s.hold.traits&endures != 0, s.holderCalls.Load() > 1)
	s.requireReported("is lost")
}

func goesOnAfter(err error) func(*stage) {
	return func(s *stage) {
		s.startHolder(func(context.Context, func() *client.GuardedTxn) error { return err })
		s.requireModerateRate()
		require.Greater(s, s.holderCalls.Load(), int32(10))
		require.Contains(s, s.logged(), errCareless.Error())
	}
}

func failsToSave(s *stage) {
	s.startHolder(func(ctx context.Context, _ func() *client.GuardedTxn) error {
		<-ctx.Done()
		return errors.Join(ctx.Err(), errCareless)
	})
	s.requireReported(errCareless.Error())
}

func keepsItsHold(s *stage) {
	var kept context.Context
	var begin func() *client.GuardedTxn
	s.startHolder(func(ctx context.Context, txn func() *client.GuardedTxn) error {
		kept, begin = ctx, txn
		return errCareless
	})
	s.member.Elapse(time.Second)
	s.holder.cancel()
	<-s.holder.done
	s.member.Elapse(time.Second)
	require.Error(s, kept.Err())
	_, err := begin().Then(client.OpPut(effectKey, nil)).Commit(s.Context())
	require.ErrorContains(s, err, "lost")
}

// hangsThroughClose ignores its context. Close gives up after a TTL, and the log names the hold.
func hangsThroughClose(s *stage) {
	s.startHolder(func(context.Context, func() *client.GuardedTxn) error {
		<-s.Context().Done()
		return nil
	})
	began := time.Now()
	require.NoError(s, s.holder.client.Close())
	require.InDelta(s, ttl, time.Since(began), float64(time.Second))
	s.member.Elapse(time.Second)
	require.Regexp(s, "(still running|did not return).*"+name, s.logged())
	leases, err := s.rival.client.Leases(s.Context())
	require.NoError(s, err)
	require.NotEmpty(s, leases, "the lease is left to expire")
}

func closesItsClient(s *stage) {
	closed := make(chan time.Duration, 1)
	s.startHolder(func(ctx context.Context, _ func() *client.GuardedTxn) error {
		began := time.Now()
		assert.NoError(s, s.holder.client.Close())
		assert.ErrorIs(s, context.Cause(ctx), client.ErrClosed)
		closed <- time.Since(began)
		return nil
	})
	require.LessOrEqual(s, <-closed, ttl+time.Second)
	<-s.holder.done
}

func callsItself(s *stage) {
	nested := make(chan error, 1)
	s.startHolder(func(ctx context.Context, txn func() *client.GuardedTxn) error {
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		nested <- s.hold.run(limited, s.holder, obedient)
		return obedient(ctx, txn)
	})
	err := <-nested
	require.True(s, errors.Is(err, lock.ErrWouldDeadlock) || errors.Is(err, election.ErrWouldDeadlock), "%v", err)
}

// callsLater starts a goroutine that waits for the hold with a detached context, and so can get it.
func callsLater(s *stage) {
	later := make(chan error, 1)
	s.startHolder(func(ctx context.Context, _ func() *client.GuardedTxn) error {
		go func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
			defer cancel()
			later <- s.hold.run(ctx, s.holder, func(context.Context, func() *client.GuardedTxn) error { return errCareless })
		}()
		s.member.Elapse(time.Second)
		return errCareless
	})
	want := errCareless
	if s.hold.name == "RWLock.Do" { // it refuses every context that derives from its own
		want = lock.ErrWouldDeadlock
	}
	require.ErrorIs(s, <-later, want)
}
