package sampler

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestLossIsTheLatestRise(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var l losses
		require.Zero(t, l.add("quiet", time.Now(), 0, false))
		start := time.Now()
		require.Equal(t, Loss{Count: 40, At: start, Earlier: true}, l.add("q", time.Now(), 40, false))
		time.Sleep(time.Minute)
		require.Equal(t, Loss{Count: 40, At: start, Earlier: true}, l.add("q", time.Now(), 40, false))
		require.Equal(t, Loss{Count: 2, At: time.Now()}, l.add("q", time.Now(), 42, false), "what is known to be new is not mixed with the rest")
		time.Sleep(time.Minute)
		require.Equal(t, Loss{Count: 5, At: time.Now()}, l.add("q", time.Now(), 45, false))
		require.Equal(t, Loss{Count: 5, At: time.Now()}, l.add("q", start, 44, false), "an overtaken read")
		require.Equal(t, Loss{Count: 5, At: time.Now()}, l.add("q", time.Now(), 44, false), "overtaken within one tick of the clock")
		time.Sleep(historySpan + time.Second)
		require.Zero(t, l.add("q", time.Now(), 45, false))
		time.Sleep(time.Second)
		require.Equal(t, Loss{Count: 3, At: time.Now()}, l.add("q", time.Now(), 3, false), "created again")

		require.Equal(t, Loss{At: time.Now(), AtLeast: true}, l.add("quiet", time.Now(), 0, true))
		time.Sleep(historySpan + time.Second)
		require.Zero(t, l.add("quiet", time.Now(), 0, true))
		l.prune()
		require.Len(t, l.counts, 1)
	})
}
