package bubble

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// With synctest.Test in place of Test, this often crashes under the race detector.
func TestDueTimersOfManyGoroutines(t *testing.T) {
	processors := runtime.GOMAXPROCS(0)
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
	require.Equal(t, processors, runtime.GOMAXPROCS(0))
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
