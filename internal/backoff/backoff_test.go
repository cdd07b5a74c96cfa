package backoff

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestDelayDoublesWithJitterUpToMax(t *testing.T) {
	p := Policy{Min: 10 * time.Millisecond, Max: 70 * time.Millisecond}
	for n, ms := range map[int]time.Duration{-1: 10, 0: 10, 1: 20, 2: 40, 3: 70, 63: 70, 1 << 30: 70} {
		nominal, distinct := ms*time.Millisecond, make(map[time.Duration]bool)
		for range 50 {
			d := p.Delay(n)
			require.GreaterOrEqual(t, d, nominal/2, n)
			require.LessOrEqual(t, d, nominal, n)
			distinct[d] = true
		}
		require.Greater(t, len(distinct), 1, "no jitter")
	}
}

func TestSleepEndsWithItsContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		require.True(t, Sleep(ctx, 2*time.Second))
		require.Equal(t, 2*time.Second, time.Since(start))
		require.False(t, Sleep(ctx, time.Hour))
		require.Equal(t, 3*time.Second, time.Since(start))
		require.False(t, Sleep(ctx, 0))
	})
}
