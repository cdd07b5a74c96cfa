package lifecycle

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/internal/testing/offlinetest"
)

// lasting returns a cleanup that takes d.
func lasting(d time.Duration) func(context.Context) {
	return func(ctx context.Context) {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
}

// settleTime returns how long Settle takes.
func settleTime(t *testing.T, s Scope) time.Duration {
	t.Helper()
	start := time.Now()
	require.NoError(t, s.Settle(t.Context()))
	return time.Since(start)
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestSettleWaitsForTheAbandonedTasksOfItsNames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, other := offlinetest.NewClient(t), offlinetest.NewClient(t)
		For(c.Namespace("app/"), "a", "b").Abandon(lasting(time.Second))

		require.Zero(t, settleTime(t, For(c, "a")), "another namespace")
		require.Zero(t, settleTime(t, For(c, "app/c")), "another name")
		require.Zero(t, settleTime(t, For(other, "app/a")), "another client")
		require.ErrorIs(t, For(c, "app/a").Settle(within(t, time.Second/4)), context.DeadlineExceeded)
		require.Equal(t, 3*time.Second/4, settleTime(t, For(c, "app/c", "app/b")))
		require.Nil(t, For(c).table.abandoned)
	})
}

func TestSettleWaitsForSubtasksButIsNotStarved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := For(offlinetest.NewClient(t), "a")
		s.Start(lasting(time.Hour))
		s.Abandon(func(ctx context.Context) {
			lasting(time.Second)(ctx)
			s.Abandon(lasting(2 * time.Second))
		})
		time.AfterFunc(2*time.Second, func() { s.Abandon(lasting(time.Hour)) })
		require.Equal(t, 3*time.Second, settleTime(t, s))
	})
}

func TestWaitIsARequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := offlinetest.NewClient(t)
		s, timeout := For(c, "a"), c.RequestTimeout()
		task := s.Start(lasting(timeout + time.Second))
		err := task.Wait(t.Context())
		require.ErrorIs(t, err, client.ErrUncertain)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Second, settleTime(t, s))
		require.NoError(t, task.Wait(within(t, 0)))

		require.NoError(t, s.Start(lasting(2*timeout)).Wait(within(t, 3*timeout)), "a deadline replaces RequestTimeout")
	})
}

func TestRunUndoesWhatItsCallerDoesNotGet(t *testing.T) {
	refused := errors.New("refused")
	for name, tc := range map[string]struct {
		deadline         time.Duration
		result, want     error
		returns, settles time.Duration
	}{
		"success":                      {deadline: time.Hour, returns: 2 * time.Second},
		"failure":                      {deadline: time.Hour, result: refused, want: refused, returns: 4 * time.Second},
		"deadline during the undo":     {deadline: 3 * time.Second, result: refused, want: refused, returns: 3 * time.Second, settles: time.Second},
		"success after the caller":     {deadline: time.Second, want: context.DeadlineExceeded, returns: time.Second, settles: 3 * time.Second},
		"failure after the caller too": {deadline: time.Second, result: refused, want: context.DeadlineExceeded, returns: time.Second, settles: 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := For(offlinetest.NewClient(t), "a")
				attempt := func() error {
					time.Sleep(2 * time.Second)
					return tc.result
				}
				undone := false
				undo := func(context.Context) {
					time.Sleep(2 * time.Second)
					undone = true
				}
				start := time.Now()
				require.ErrorIs(t, s.Run(within(t, tc.deadline), attempt, undo), tc.want)
				require.Equal(t, tc.returns, time.Since(start))
				require.Equal(t, tc.settles, settleTime(t, s))
				synctest.Wait()
				require.Equal(t, tc.want != nil, undone)
			})
		})
	}
}

func TestFailedRunWaitsOnlyBrieflyForItsUndo(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, start := offlinetest.NewClient(t), time.Now()
		refuse := func() error { return client.ErrNoSpace }
		require.ErrorIs(t, For(c, "a").Run(within(t, time.Hour), refuse, lasting(time.Hour)), client.ErrNoSpace)
		require.Equal(t, c.RequestTimeout(), time.Since(start))
	})
}

func TestCleanupRunsOnAClosedClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := offlinetest.NewClient(t)
		require.NoError(t, c.Close())
		var cause error
		task := For(c, "a").Start(func(ctx context.Context) { cause = context.Cause(ctx) })
		require.NoError(t, task.Wait(t.Context()))
		require.ErrorIs(t, cause, client.ErrClosed)
	})
}

func TestCloseWaitsForCleanupsButNotForAttempts(t *testing.T) {
	const lasts = time.Second / 2
	for name, tc := range map[string]struct {
		begin func(*testing.T, Scope)
		want  time.Duration
	}{
		"cleanup":         {func(_ *testing.T, s Scope) { s.Start(lasting(lasts)) }, lasts},
		"endless cleanup": {func(_ *testing.T, s Scope) { s.Abandon(lasting(time.Hour)) }, 2 * time.Second},
		"attempt that was given up": {func(t *testing.T, s Scope) {
			require.Error(t, s.Run(within(t, 0), func() error { bubble.Sleep(lasts); return nil }, lasting(0)))
		}, lasts},
		"attempt": {func(t *testing.T, s Scope) {
			ended := make(chan struct{})
			require.NoError(t, s.client.Go(func(ctx context.Context) { <-ctx.Done(); close(ended) }))
			wait := func() error { <-ended; return nil }
			go func() { _ = s.Run(t.Context(), wait, lasting(0)) }()
			synctest.Wait()
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := offlinetest.NewClient(t)
				tc.begin(t, For(c, "a"))
				start := time.Now()
				require.NoError(t, c.Close())
				require.Equal(t, tc.want, time.Since(start))
			})
		})
	}
}
