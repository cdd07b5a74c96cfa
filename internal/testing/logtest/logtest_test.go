package logtest_test

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

func TestRecorderKeepsItsLevelUntilTaken(t *testing.T) {
	var log logtest.Recorder
	logger := log.Logger(slog.LevelWarn)
	logger.Info("started")
	logger.Warn("slow")
	logger.Error("failed")
	require.Len(t, log.Lines(""), 2)
	require.Len(t, log.Lines("level=WARN msg=slow"), 1)
	require.Contains(t, log.Take(), "failed")
	require.Empty(t, log.String())
}

func TestAwait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var log logtest.Recorder
		logger := log.Logger(slog.LevelInfo)
		results := make(chan error, 2)
		for range 2 {
			go func() { results <- log.Await(ctx, "ready") }()
		}
		for _, message := range []string{"loading", "ready"} {
			synctest.Wait()
			require.Empty(t, results)
			logger.Info(message)
		}
		require.NoError(t, <-results)
		require.NoError(t, <-results)
		require.NoError(t, log.Await(ctx, "loading"), "an earlier line counts")

		err := log.Await(ctx, "stopped")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "msg=ready")
	})
}
