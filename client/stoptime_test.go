package client

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// held returns a new session that has a handle.
func held(ctx context.Context, t *testing.T, c *Client, opts ...SessionOption) (s *Session, release func()) {
	s, err := c.NewSession(ctx, opts...)
	require.NoError(t, err)
	release, err = s.Hold()
	require.NoError(t, err)
	return s, release
}

// Guarantee of docs/guarantees.md: Sessions.
func TestStopTimeIsPartOfTheTTL(t *testing.T) {
	configured := func(cfg *Config) { cfg.SessionStopTime = 4 * time.Second }
	for want, opts := range map[time.Duration][]SessionOption{
		4 * time.Second: nil,
		6 * time.Second: {SessionStopTime(6 * time.Second)},
		2 * time.Second: {SessionStopTime(0)},
	} {
		inBubble(t, 1, configured, func(ctx context.Context, fake *fakeCluster, c *Client) {
			s, _ := held(ctx, t, c, opts...)
			states := record(s, time.Now())
			pass(time.Minute)
			require.Equal(t, want, s.StopTime())
			require.Equal(t, 10*time.Second, s.TTL())
			fake.members["a"].stop()
			changes := states()
			require.Len(t, changes, 3)
			require.Equal(t, Suspect, changes[1].state)
			var lost *SessionError
			require.ErrorAs(t, s.Err(), &lost)
			require.Equal(t, 9990*time.Millisecond-want, time.Since(lost.Renewed))
		})
	}
}

func TestStopTimeThatLeavesNoTimeToRenewIsRefused(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		for stopTime, want := range map[time.Duration]string{
			-time.Second:    "stop time -1s is negative",
			7 * time.Second: "stop time 7s leaves no time to renew the lease: it must be at most two thirds of the TTL of 10s",
			math.MaxInt64:   "two thirds",
		} {
			_, err := c.NewSession(ctx, SessionStopTime(stopTime))
			require.ErrorContains(t, err, want)
			cfg := fake.config()
			cfg.SessionStopTime = stopTime
			_, err = New(cfg)
			require.ErrorContains(t, err, want)
		}
		require.Zero(t, fake.total("LeaseGrant"))
		_, err := c.NewSession(ctx, SessionStopTime(2*time.Second), SessionTTL(2500*time.Millisecond))
		require.NoError(t, err, "the TTL is rounded up")
	})
}

func TestCloseWaitsForAHandleAtMostForTheStopTime(t *testing.T) {
	for name, end := range map[string]func(*Session) error{
		"client":  func(s *Session) error { return s.Client().Close() },
		"session": func(s *Session) error { return s.Close(s.Context()) },
	} {
		for _, needs := range []time.Duration{0, time.Second, time.Hour} {
			inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
				s, release := held(ctx, t, c, SessionStopTime(6*time.Second)) // longer than RequestTimeout
				other, err := s.Hold()
				require.NoError(t, err)
				other()
				other()
				timer := time.AfterFunc(needs, release)
				defer timer.Stop()
				require.Equal(t, min(needs, 6*time.Second), took(func() { assert.NoError(t, end(s)) }), name)
				require.False(t, fake.hasLease(s.ID()), name)
				_, err = s.Hold()
				require.ErrorIs(t, err, s.Err(), name)
			})
		}
	}
}

func TestSessionCloseThatGivesUpLeavesTheHolderItsStopTime(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, _ := held(ctx, t, c)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		require.Equal(t, time.Second, took(func() { assert.ErrorIs(t, s.Close(short), context.DeadlineExceeded) }))
		pass(999 * time.Millisecond)
		require.True(t, fake.hasLease(s.ID()))
		pass(2 * time.Millisecond)
		require.False(t, fake.hasLease(s.ID()))
	})
}

func TestStopTimeCountsFromTheLoss(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, _ := held(ctx, t, c)
		fake.members["a"].stop()
		<-s.Context().Done()
		fake.members["a"].start()
		pass(time.Second / 2)
		require.Equal(t, 1500*time.Millisecond, took(func() { assert.NoError(t, s.Close(ctx)) }))
	})
}

func TestCloseRevokesASessionThatEndedEarlier(t *testing.T) {
	for name, end := range map[string]func(context.Context, *fakeMember, *Session){
		"expired": func(_ context.Context, m *fakeMember, s *Session) {
			m.stop()
			<-s.Context().Done()
			m.start()
		},
		"still closing": func(ctx context.Context, _ *fakeMember, s *Session) {
			go func() { _ = s.Close(ctx) }() // the client may be closed first
			<-s.Context().Done()
		},
		"closed without waiting": func(ctx context.Context, _ *fakeMember, s *Session) {
			ctx, cancel := context.WithCancel(ctx)
			cancel()
			assert.ErrorIs(t, s.Close(ctx), context.Canceled)
		},
	} {
		inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
			s, release := held(ctx, t, c)
			end(ctx, fake.members["a"], s)
			time.AfterFunc(time.Second, release)
			require.Equal(t, time.Second, closeTime(t, c), name)
			require.False(t, fake.hasLease(s.ID()), name)
		})
	}
}
