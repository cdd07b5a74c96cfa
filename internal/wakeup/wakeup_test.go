package wakeup

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestPendingNotificationsAreMerged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		s := New()
		s.Notify()
		s.Notify()
		require.True(t, s.Wait(ctx), "a notification before the wait is kept")
		require.False(t, s.Wait(ctx))
	})
}

func TestNotifyWakesAWaiter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := New()
		start := time.Now()
		time.AfterFunc(time.Second, s.Notify)
		require.True(t, s.Wait(t.Context()))
		require.Equal(t, time.Second, time.Since(start))
	})
}
