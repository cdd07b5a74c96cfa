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

// endingSession is lost at a time, for a reason.
type endingSession struct {
	end    time.Time
	reason error
}

func (s endingSession) Remaining() time.Duration { return max(0, time.Until(s.end)) }

func (s endingSession) Err() error { return s.reason }

func TestOnlyAnExpiredSessionLeavesTheGrace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for reason, want := range map[error]time.Duration{
			client.ErrSessionExpired: 2 * time.Second,
			client.ErrSessionRevoked: 0,
			client.ErrClusterChanged: 0,
		} {
			l := sessionLease{session: endingSession{time.Now().Add(5 * time.Second), reason}, grace: 3 * time.Second}
			require.Equal(t, 8*time.Second, l.Remaining())
			time.Sleep(6 * time.Second)
			require.Equal(t, want, l.Remaining(), reason)
		}
	})
}

func TestCommandHasTheGraceAfterItsHandlersContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for cause, want := range map[error]time.Duration{queue.ErrTimeout: 3 * time.Second, queue.ErrCancelled: 8 * time.Second} {
			handler, cancel := context.WithCancelCause(t.Context())
			session := endingSession{end: time.Now().Add(5 * time.Second)}
			l := handlerLease{sessionLease: sessionLease{session: session, grace: 3 * time.Second}, handler: handler}
			cancel(cause)
			require.Equal(t, want, l.Remaining(), cause)
			time.Sleep(time.Second)
			require.Equal(t, want-time.Second, l.Remaining(), cause)
		}
	})
}
