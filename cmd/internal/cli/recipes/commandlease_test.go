package recipes

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestGraceFitsInsideTheLease(t *testing.T) {
	const ms = time.Millisecond
	for _, tt := range []struct {
		ttl, grace time.Duration
		want       stopTime
	}{
		{10 * time.Second, 5 * time.Second, stopTime{10 * time.Second / 3, 250 * ms}},
		{10 * time.Second, time.Second, stopTime{time.Second, 250 * ms}},
		{time.Minute, 20 * time.Second, stopTime{20 * time.Second, 250 * ms}},
		{10 * time.Second, 0, stopTime{0, 250 * ms}},
		{2500 * ms, math.MaxInt64, stopTime{time.Second, 150 * ms}},
		{time.Nanosecond, time.Hour, stopTime{time.Second / 3, 50 * ms}},
		{math.MaxInt64, time.Hour, stopTime{time.Hour, 250 * ms}},
	} {
		require.Equal(t, tt.want, newStopTime(tt.ttl, tt.grace), "--ttl=%v --grace=%v", tt.ttl, tt.grace)
	}
}

// endingSession has a lease that ends at a time.
type endingSession struct {
	end    time.Time
	reason error
}

func (s *endingSession) LeaseRemaining() time.Duration { return max(0, time.Until(s.end)) }

func (s *endingSession) Err() error { return s.reason }

func TestCommandIsKilledBeforeItsLeaseEnds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		session := &endingSession{time.Now().Add(3 * time.Second), client.ErrSessionExpired}
		l := sessionLease{session: session, kill: time.Second}
		require.Equal(t, 2*time.Second, l.Remaining())
		session.end = time.Now().Add(9 * time.Second)
		require.Equal(t, 8*time.Second, l.Remaining(), "after a renewal")
		session.end = time.Now()
		require.Zero(t, l.Remaining(), "after a revocation")
	})
}

func TestCommandHasTheGraceAfterItsHandlersContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			cause, session error
			want           time.Duration
		}{
			{queue.ErrTimeout, nil, 3 * time.Second},
			{queue.ErrClaimLost, nil, 3 * time.Second},
			{queue.ErrCancelled, nil, 8 * time.Second},
			{queue.ErrClaimLost, client.ErrSessionExpired, 8 * time.Second},
		} {
			handler, cancel := context.WithCancelCause(t.Context())
			session := &endingSession{time.Now().Add(8 * time.Second), tt.session}
			l := handlerLease{sessionLease: sessionLease{session: session}, grace: 3 * time.Second, handler: handler}
			cancel(tt.cause)
			require.Equal(t, tt.want, l.Remaining(), tt)
			time.Sleep(time.Second)
			session.reason = client.ErrSessionExpired
			require.Equal(t, tt.want-time.Second, l.Remaining(), "a later loss extends no grace: %v", tt)
		}
	})
}
