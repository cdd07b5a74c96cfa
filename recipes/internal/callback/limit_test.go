package callback

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

func TestLimitedCallsDoNotPileUp(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		stuck, start := make(chan struct{}), time.Now()
		call := Limited(time.Second, func(context.Context, struct{}) error {
			calls.Add(1)
			<-stuck
			return nil
		})
		for range 100 {
			require.ErrorIs(t, call(t.Context(), struct{}{}), context.DeadlineExceeded)
		}
		require.EqualValues(t, runningMax, calls.Load())
		require.Equal(t, runningMax*time.Second, time.Since(start))
		close(stuck)
		synctest.Wait()
		require.NoError(t, call(t.Context(), struct{}{}))
	})
}

func TestNotifierLogsWhatFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var out logtest.Recorder
		log := out.Logger(slog.LevelInfo)
		Notifier(log, nil)(t.Context(), context.Canceled)
		Notifier(log, func(error) {})(t.Context(), context.Canceled)
		require.Empty(t, out.String())
		Notifier(log, func(error) { panic("broken") })(t.Context(), context.Canceled)
		require.Contains(t, out.String(), "callback=OnTrouble panic=broken")
		Notifier(log, func(error) { <-t.Context().Done() })(t.Context(), context.Canceled)
		require.Contains(t, out.String(), "did not return within 1s")
	})
}
