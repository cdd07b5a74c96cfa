package bubble

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Timers that share one race context would crash the race detector here (golang/go#78156).
func TestDueTimersOfManyGoroutines(t *testing.T) {
	Test(t, func(t *testing.T) {
		start := time.Now()
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for range 20_000 {
					<-time.After(0)
				}
				<-time.After(time.Hour)
			})
		}
		wg.Wait()
		require.Equal(t, time.Hour, time.Since(start))
	})
}

func TestTimePassesWhileAGoroutineWaitsForAMutex(t *testing.T) {
	Test(t, func(t *testing.T) {
		var mu Mutex
		start := time.Now()
		mu.Lock()
		time.AfterFunc(time.Hour, mu.Unlock)
		mu.Lock()
		defer mu.Unlock()
		require.Equal(t, time.Hour, time.Since(start))
	})
}

func TestSleepNeedsABubble(t *testing.T) {
	require.Panics(t, func() { Sleep(0) })
	Test(t, func(t *testing.T) {
		start := time.Now()
		Sleep(time.Hour)
		require.Equal(t, time.Hour, time.Since(start))
	})
}
