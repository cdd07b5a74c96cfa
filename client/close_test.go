package client

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

func (f *fakeCluster) hasLease(id LeaseID) bool {
	f.store.mu.Lock()
	defer f.store.mu.Unlock()
	_, ok := f.store.leases[int64(id)]
	return ok
}

func closeTime(t *testing.T, c *Client) time.Duration {
	return took(func() { require.NoError(t, c.Close()) })
}

// entered returns a new session in which a function runs.
func entered(ctx context.Context, t *testing.T, c *Client, ttl time.Duration) (s *Session, leave func()) {
	s, err := c.NewSession(ctx, SessionTTL(ttl))
	require.NoError(t, err)
	leave, err = s.Enter()
	require.NoError(t, err)
	return s, leave
}

func TestCloseWithNothingRunningDoesNotWait(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, leave := entered(ctx, t, c, 10*time.Second)
		leave()
		c.Cleanup()()
		require.Zero(t, closeTime(t, c))
		require.False(t, fake.hasLease(s.ID()))
		require.ErrorIs(t, context.Cause(s.LeaseContext()), ErrClosed)
	})
}

func TestCloseKeepsAllLeasesUntilTheFunctionsHaveReturned(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		short, err := c.NewSession(ctx, SessionTTL(2*time.Second))
		require.NoError(t, err)
		s, leave := entered(ctx, t, c, 10*time.Second)
		context.AfterFunc(s.Context(), func() {
			defer leave()
			assert.ErrorIs(t, s.Err(), ErrClosed)
			assert.Equal(t, Lost, s.State())
			_, err := s.Enter()
			assert.ErrorIs(t, err, ErrClosed)
			_, err = c.Session(ctx)
			assert.ErrorIs(t, err, ErrClosed)
			pass(9 * time.Second)
			assert.NoError(t, short.LeaseContext().Err())
			_, err = c.Put(ctx, "last", nil, WithLease(short.ID()))
			assert.NoError(t, err)
			time.AfterFunc(time.Second/2, c.Cleanup())
		})
		require.Equal(t, 9*time.Second+time.Second/2, closeTime(t, c))
		require.False(t, fake.hasLease(s.ID()))
		require.False(t, fake.hasLease(short.ID()))
	})
}

func TestCloseLeavesTheLeaseOfAHungFunctionToExpire(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		idle, err := c.NewSession(ctx, SessionTTL(time.Hour))
		require.NoError(t, err)
		first, _ := entered(ctx, t, c, 3*time.Second)
		second, _ := entered(ctx, t, c, 3*time.Second)
		require.Equal(t, 3*time.Second, closeTime(t, c))
		require.True(t, fake.hasLease(first.ID()))
		require.True(t, fake.hasLease(second.ID()))
		require.False(t, fake.hasLease(idle.ID()))
	})
}

func TestSessionCloseGivesAFunctionOnlyTheStopTime(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, _ := entered(ctx, t, c, time.Minute)
		require.Equal(t, 5*time.Second, took(func() { require.NoError(t, s.Close(ctx)) }))
		require.False(t, fake.hasLease(s.ID()))
		require.Error(t, s.LeaseContext().Err())
		require.Zero(t, closeTime(t, c))
	})
}

func TestCloseFinishesCleanupsBeforeItEndsTheSessions(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, _ *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		done := c.Cleanup()
		time.AfterFunc(time.Second/2, func() {
			assert.NoError(t, s.Err())
			done()
		})
		require.Equal(t, time.Second/2, closeTime(t, c))
	})
}

func TestCloseTakesSecondsWhileTheClusterIsDown(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		_, err := c.NewSession(ctx, SessionTTL(time.Hour))
		require.NoError(t, err)
		fake.members["a"].stop()
		defer c.Cleanup()()
		require.Equal(t, 3*closeTimeout, closeTime(t, c))
	})
}

func TestCloseWarnsWhenItEndsOtherHolds(t *testing.T) {
	closeView := func(_ context.Context, c *Client, _ *Session) error { return c.Namespace("a/").Close() }
	closeSession := func(ctx context.Context, _ *Client, s *Session) error { return s.Close(ctx) }
	for name, tc := range map[string]struct {
		key      string
		separate bool
		close    func(context.Context, *Client, *Session) error
		warns    bool
	}{
		"view, key elsewhere":     {"b/lock", false, closeView, true},
		"view, own key":           {"a/lock", false, closeView, false},
		"client":                  {"b/lock", false, func(_ context.Context, c *Client, _ *Session) error { return c.Close() }, false},
		"default session":         {"b/lock", false, closeSession, true},
		"default session, marker": {layout.MarkerRoot + "1/1", false, closeSession, false},
		"separate session":        {"b/lock", true, closeSession, false},
	} {
		t.Run(name, func(t *testing.T) {
			var log logtest.Recorder
			logged := func(cfg *Config) {
				cfg.Logger = log.Logger(slog.LevelWarn)
			}
			inBubble(t, 1, logged, func(ctx context.Context, _ *fakeCluster, c *Client) {
				s, err := c.Session(ctx)
				if tc.separate {
					s, err = c.NewSession(ctx)
				}
				require.NoError(t, err)
				_, err = c.Put(ctx, tc.key, nil, WithLease(s.ID()))
				require.NoError(t, err)
				require.NoError(t, tc.close(ctx, c, s))
			})
			require.Equal(t, tc.warns, strings.Contains(log.String(), "first="+tc.key), log.String())
		})
	}
}
