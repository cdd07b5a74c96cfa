package client

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// outageUntilLost stops the only member until the session's local deadline.
func outageUntilLost(fake *fakeCluster, s *Session) {
	fake.members["a"].stop()
	<-s.LeaseContext().Done()
	fake.members["a"].start()
}

// Guarantee of docs/guarantees.md: Running functions.
func TestLostSessionKeepsItsLeaseForAHolder(t *testing.T) {
	kinds := map[string]func(context.Context, *Client) (*Session, func()){
		"function": func(ctx context.Context, c *Client) (*Session, func()) { return entered(ctx, t, c, 10*time.Second) },
		"handle":   func(ctx context.Context, c *Client) (*Session, func()) { return held(ctx, t, c) },
	}
	for kind, hold := range kinds {
		for needs, revoked := range map[time.Duration]time.Duration{
			1500 * time.Millisecond: 10*time.Second - lostAfter, // a program's own keys have the rest of the TTL
			9 * time.Second:         9 * time.Second,
			time.Hour:               10 * time.Second,
		} {
			inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
				s, finish := hold(ctx, c)
				outageUntilLost(fake, s)
				defer time.AfterFunc(needs, finish).Stop()
				require.Equal(t, 2*time.Second, s.LeaseRemaining(), kind)

				pass(time.Second)
				require.Greater(t, s.LeaseRemaining(), 8*time.Second)
				require.LessOrEqual(t, s.LeaseRemaining(), 9*time.Second, "it is revoked one TTL after the loss")
				require.Equal(t, Lost, s.State())
				require.Zero(t, s.Remaining())
				_, err := s.Enter()
				require.ErrorIs(t, err, ErrSessionExpired)

				pass(revoked - time.Second - time.Millisecond)
				require.True(t, fake.hasLease(s.ID()), "a %s that needs %v", kind, needs)
				pass(2 * time.Millisecond)
				require.False(t, fake.hasLease(s.ID()), "a %s that needs %v", kind, needs)
				require.Zero(t, s.LeaseRemaining())
			})
		}
	}
}

func TestLostSessionIsNotRenewedWithoutAHolder(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, release := held(ctx, t, c)
		release()
		outageUntilLost(fake, s)
		pass(time.Minute)
		require.Zero(t, fake.total("renew"))
	})
}

func TestCloseAfterALossGivesAHandleOnlyTheStopTime(t *testing.T) {
	for name, end := range map[string]func(*Session) error{
		"client":  func(s *Session) error { return s.Client().Close() },
		"session": func(s *Session) error { return s.Close(s.Context()) },
	} {
		for after, want := range map[time.Duration]time.Duration{time.Second: time.Second, 5 * time.Second: 0} {
			inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
				s, _ := held(ctx, t, c)
				outageUntilLost(fake, s)
				pass(after)
				require.Equal(t, want, took(func() { assert.NoError(t, end(s)) }), name)
				require.False(t, fake.hasLease(s.ID()), name)
			})
		}
	}
}

func TestLeaseThatIsGoneIsNotRenewedForAFunction(t *testing.T) {
	for _, lostFirst := range []bool{false, true} {
		inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
			s, _ := entered(ctx, t, c, 10*time.Second)
			if lostFirst {
				outageUntilLost(fake, s)
			}
			require.NoError(t, c.Revoke(ctx, s.ID()))
			pass(2 * time.Second)
			require.ErrorIs(t, context.Cause(s.RenewalContext()), ErrSessionLost)
			require.Zero(t, s.LeaseRemaining())
			renewals := fake.total("renew")
			pass(time.Minute)
			require.Equal(t, renewals, fake.total("renew"))
		})
	}
}

func TestCloseAfterALossHasItsUsualLimits(t *testing.T) {
	closeClient := func(s *Session) error { return s.Client().Close() }
	closeSession := func(s *Session) error { return s.Close(s.Context()) }
	for _, tt := range []struct {
		close       func(*Session) error
		needs, want time.Duration // since the loss
	}{
		{closeClient, 6 * time.Second, 6 * time.Second},
		{closeClient, time.Hour, 10 * time.Second},
		{closeSession, 6 * time.Second, 2 * time.Second},
	} {
		inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
			s, leave := entered(ctx, t, c, 10*time.Second)
			outageUntilLost(fake, s)
			defer time.AfterFunc(tt.needs, leave).Stop()
			pass(time.Second)
			require.Equal(t, tt.want-time.Second, took(func() { assert.NoError(t, tt.close(s)) }))
			require.False(t, fake.hasLease(s.ID()))
		})
	}
}

func TestLocalDeadlineDuringCloseKeepsTheLeaseOfAFunction(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, leave := entered(ctx, t, c, 10*time.Second)
		go outageUntilLost(fake, s)
		pass(5 * time.Second)
		time.AfterFunc(9*time.Second, func() {
			assert.True(t, fake.hasLease(s.ID()))
			leave()
		})
		require.Equal(t, 9*time.Second, closeTime(t, c))
		require.False(t, fake.hasLease(s.ID()))
	})
}
