//go:build integration

package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWorkThatKillsEveryWorkerIsBuried(t *testing.T) {
	t.Run("default", func(t *testing.T) { killEveryWorker(t, "") })
	t.Run("close", func(t *testing.T) { killEveryWorker(t, "release=close") })
}

func killEveryWorker(t *testing.T, params string) {
	eachWork(t, func(t *testing.T, c *cluster, s *sidecar, k workKind) {
		s.do(201, k.add, "")
		var closed time.Time
		for attempt := 1; attempt <= 20; attempt++ {
			holder := <-s.start(t.Context(), k.take+params, "")
			require.Equal(t, attempt, holder.next().Attempt)
			if attempt > 2 {
				require.Greater(t, time.Since(closed), 100*time.Millisecond, "a repeated disconnect backs off")
			}
			closed = time.Now()
			holder.close()
		}
		s.do(204, k.take+"wait=15s", "")
		require.Equal(t, []string{errGone.Error()}, k.dead(c))
	})
}
