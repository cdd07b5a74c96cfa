package retry

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// The pauses double, up to a bound, and nothing is repeated that trying again does not
// cure.
func TestDo(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		final := errors.New("no")
		var at []time.Duration
		start := time.Now()
		err := Do(t.Context(), func() error {
			at = append(at, time.Since(start))
			switch {
			case len(at) == 12:
				return final
			case len(at)%2 == 0:
				return client.ErrUncertain
			}
			return client.ErrUnavailable
		})
		require.ErrorIs(t, err, final)
		require.ErrorIs(t, err, client.ErrUncertain, "an earlier attempt may have been executed")
		for i := 1; i < len(at); i++ {
			nominal := min(MaxPause, pauses.Min<<(i-1))
			require.InDelta(t, nominal*3/4, at[i]-at[i-1], float64(nominal/4), i)
		}
		require.NoError(t, Do(t.Context(), func() error { return nil }))
		require.Equal(t, final, Do(t.Context(), func() error { return final }))
	})
}

// The end of the context ends the pause, and is told together with the last answer.
func TestDoEndsWithTheContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Millisecond)
		defer cancel()
		start, requests := time.Now(), 0
		request := func() error { requests++; return client.ErrUncertain }
		err := Do(ctx, request)
		require.ErrorIs(t, err, client.ErrUncertain)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 2*time.Millisecond, time.Since(start))
		require.Equal(t, 1, requests)
		require.Equal(t, client.ErrUncertain, Do(ctx, request), "it is made once in any case")
		require.Equal(t, 2, requests)
	})
}

func TestLoopEndsOnlyWithAPermanentErrorOrItsContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		script := []error{client.ErrNoSpace, client.ErrUnavailable, client.ErrClusterChanged, client.ErrPermissionDenied}
		var reported []error
		n := 0
		err := Loop(t.Context(), func(err error) { reported = append(reported, err) }, func() error { n++; return script[n-1] })
		require.Equal(t, client.ErrPermissionDenied, err)
		require.Equal(t, script[:3], reported)

		ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
		defer cancel()
		last := time.Now()
		err = Loop(ctx, nil, func() error {
			require.LessOrEqual(t, time.Since(last), MaxPause)
			last = time.Now()
			return client.ErrNoLeader
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, client.ErrNoLeader)
	})
}

// A cause of its own is visible beside the kind of end.
func TestWhy(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.Equal(t, context.Canceled, Why(ctx))
	cause := errors.New("had enough")
	with, end := context.WithCancelCause(t.Context())
	end(cause)
	require.ErrorIs(t, Why(with), context.Canceled)
	require.ErrorIs(t, Why(with), cause)
	require.EqualError(t, Why(with), "context canceled: had enough")
}

// A request loses its response, and its repetition meets an expired token.
func TestNotAppliedStaysTransientAfterAnExpiredToken(t *testing.T) {
	for message, transient := range map[string]bool{"etcdserver: invalid auth token": true, "etcdserver: user name is empty": false} {
		cause := &client.Error{Op: "txn", Uncertain: true, Kind: client.ErrUnauthenticated, Message: message}
		require.Equal(t, transient, client.IsTransient(cause), message)
		require.Equal(t, transient, client.IsTransient(NotApplied(cause)), message)
	}
}

// An error that would have been repeated, such as a conflict, is not why the call has failed.
func TestWhileNamesAContextThatEndsDuringAnAttempt(t *testing.T) {
	always := func(error) bool { return true }
	ctx, cancel := context.WithCancel(t.Context())
	err := While(ctx, always, func() error {
		cancel()
		return client.ErrConflict
	})
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, client.ErrConflict)
}
