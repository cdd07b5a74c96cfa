package election

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

var errSick = errors.New("sick")

// checked returns an election with a health check.
func checked(t *testing.T, interval time.Duration, check func(context.Context) error) *Election[string] {
	return New[string](fixture.Start(t).Client(), "e", WithHealth(check, interval))
}

// A candidate waits until it is healthy, and looks once in each interval.
func TestHealthIsAwaited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		checks := 0
		h := checked(t, 3*time.Second, func(context.Context) error {
			if checks++; checks < 5 {
				return errSick
			}
			return nil
		})
		begin := time.Now()
		require.NoError(t, h.health.Await(t.Context()))
		require.Equal(t, 5, checks)
		require.Equal(t, 4*3*time.Second, time.Since(begin))
		require.NoError(t, checked(t, 0, nil).health.Await(t.Context()), "without a check, everybody is healthy")
	})
}

func TestHealthIsAwaitedWithinTheContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		e := checked(t, time.Hour, func(context.Context) error { return errSick })
		why := errors.New("had enough")
		ctx, cancel := context.WithTimeoutCause(t.Context(), 10*time.Second, why)
		defer cancel()
		begin := time.Now()
		err := e.health.Await(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, why)
		require.ErrorIs(t, err, ErrUnhealthy)
		require.ErrorContains(t, err, "sick")
		require.Equal(t, 10*time.Second, time.Since(begin))
	})
}

// The first failure is told, once, and a check that takes too long is one.
func TestHealthIsWatched(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		told := make(chan error, 2)
		var n atomic.Int32 // a check that times out is not waited for
		go checked(t, 0, func(ctx context.Context) error {
			if n.Add(1) == 4 {
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		}).watchHealth(t.Context(), func(err error) { told <- err })
		begin := time.Now()
		err := <-told
		require.ErrorIs(t, err, ErrUnhealthy)
		require.ErrorContains(t, err, context.DeadlineExceeded.Error())
		require.Equal(t, 5*defaultHealthInterval, time.Since(begin), "the fourth check, and the time it had")
		time.Sleep(time.Hour)
		require.EqualValues(t, 4, n.Load(), "nobody asks any more")
		require.Empty(t, told)
	})
}

// Who does not stand any more is not checked, and a check that his end has
// interrupted says nothing about his health.
func TestHealthIsWatchedWhileItMatters(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		checked(t, 0, func(ctx context.Context) error {
			cancel()
			<-ctx.Done()
			return ctx.Err()
		}).watchHealth(ctx, func(error) { t.Error("told") })
		time.Sleep(time.Hour)
	})
}

// Only the first request of a term counts, whoever comes with others at the same
// time.
func TestFirstRequestCounts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLeadership(&Election[string]{})
		for range 10 {
			go l.stepDown(&StepDown{Kind: ErrAsked})
			go l.stepDown(&StepDown{Kind: ErrPreempted})
		}
		synctest.Wait()
		var cause *StepDown
		require.ErrorAs(t, context.Cause(l.asked), &cause)
		require.Equal(t, cause, <-l.StepDownRequested())
		require.Empty(t, l.StepDownRequested())
	})
}

func TestStepDownSaysHowTheCheckFailed(t *testing.T) {
	for reason, check := range map[string]func(context.Context) error{
		"^sick$":              func(context.Context) error { return errSick },
		"panic: out of paper": func(context.Context) error { panic("out of paper") },
		"Goexit":              func(context.Context) error { runtime.Goexit(); return nil },
	} {
		bubble.Test(t, func(t *testing.T) {
			var request *StepDown
			checked(t, 0, check).watchHealth(t.Context(), func(err error) { require.ErrorAs(t, err, &request) })
			require.Equal(t, ErrUnhealthy, request.Kind)
			require.Regexp(t, reason, request.Reason)
		})
	}
}

// Checks that never return do not pile up.
func TestHungChecksAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), testrun.Size(10*time.Minute, time.Hour, time.Hour))
		defer cancel()
		var checks atomic.Int32
		unblock := make(chan struct{})
		defer close(unblock)
		err := checked(t, 0, func(context.Context) error { checks.Add(1); <-unblock; return nil }).health.Await(ctx)
		require.ErrorIs(t, err, ErrUnhealthy)
		require.EqualValues(t, 8, checks.Load())
	})
}
