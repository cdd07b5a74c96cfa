package election_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestIsLeaderWithoutACampaignIsLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m, ctx := fixture.Start(t), t.Context()
		c, warnings := m.WarningClient()
		e := election.New[string](c, "a")
		require.ErrorIs(t, e.IsLeader(ctx), election.ErrNotLeader)
		l, err := e.Campaign(ctx, "")
		require.NoError(t, err)
		require.NoError(t, l.Resign(ctx))
		m.Elapse(time.Minute)
		require.ErrorIs(t, e.IsLeader(ctx), election.ErrNotLeader)
		require.Empty(t, warnings(), "a probe may come before the campaign")
		require.ErrorIs(t, election.New[string](c, "a").IsLeader(ctx), election.ErrNotLeader)
		require.Contains(t, warnings(), "has not campaigned")
	})
}

func TestUnreadStepDownIsLogged(t *testing.T) {
	t.Parallel()
	for read, want := range map[bool]string{true: "^.*health check failed.*\n$", false: "StepDownRequested.*disk failed"} {
		bubble.Test(t, func(t *testing.T) {
			m := fixture.Start(t)
			c, warnings := m.WarningClient()
			var sick atomic.Bool
			l, err := election.New[string](c, "a", election.WithHealth(func(context.Context) error {
				if sick.Load() {
					return errors.New("disk failed")
				}
				return nil
			}, 0)).Campaign(t.Context(), "")
			require.NoError(t, err)
			sick.Store(true)
			if read {
				require.ErrorIs(t, <-l.StepDownRequested(), election.ErrUnhealthy)
			}
			m.Elapse(time.Minute)
			require.True(t, l.Valid())
			require.Regexp(t, want, warnings())
		})
	}
}

func TestCampaignThatWaitsForHealthCountsForIsLeader(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m, ctx := fixture.Start(t), t.Context()
		c, warnings := m.WarningClient()
		e := election.New[string](c, "a", election.WithHealth(func(context.Context) error { return errors.New("loading") }, 0))
		require.ErrorIs(t, e.IsLeader(ctx), election.ErrNotLeader)
		wait, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		_, err := e.Campaign(wait, "")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, e.IsLeader(ctx), election.ErrNotLeader)
		require.NotContains(t, warnings(), "has not campaigned")
	})
}

func TestOneFailedHealthCheckOfALeaderIsLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, warnings := fixture.Start(t).WarningClient()
		var checks atomic.Int32
		e := election.New[string](c, "a", election.WithHealth(func(context.Context) error {
			if checks.Add(1) == 3 {
				return errors.New("disk is slow")
			}
			return nil
		}, 0))
		l, err := e.Campaign(t.Context(), "")
		require.NoError(t, err)
		require.ErrorIs(t, <-l.StepDownRequested(), election.ErrUnhealthy)
		require.NoError(t, l.Resign(t.Context()))
		require.Regexp(t, "^.*health check failed.*disk is slow.*\n$", warnings())
		_, err = e.Campaign(t.Context(), "")
		require.NoError(t, err)
		require.Regexp(t, "^.*health check passed.*\n$", warnings())
	})
}
