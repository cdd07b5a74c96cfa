package memo

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestCallersShareOneReadAndSlowReadsRest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var v Value[int]
		reads := 0
		get := func() int {
			n, err := v.Get(t.Context(), time.Second, func() (int, error) {
				time.Sleep(time.Second)
				reads++
				return reads, nil
			})
			assert.NoError(t, err)
			return n
		}
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() { assert.Equal(t, 1, get()) })
		}
		wg.Wait()
		time.Sleep(4 * time.Second)
		require.Equal(t, 1, get(), "a read of a second is used for five")
		time.Sleep(time.Second)
		wg.Go(func() { assert.Equal(t, 2, get()) })
		synctest.Wait()
		require.Equal(t, 1, get(), "others do not wait for the next read")
		v.Forget()
		wg.Wait()
		require.Equal(t, 3, get(), "a read that began before Forget is not kept")
	})
}

func TestAReadThatWaitedForAnOutageDoesNotRest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var v Value[int]
		reads := 0
		get := func(takes time.Duration) int {
			time.Sleep(time.Second)
			n, err := v.Get(t.Context(), time.Second, func() (int, error) {
				time.Sleep(takes)
				reads++
				return reads, nil
			})
			require.NoError(t, err)
			return n
		}
		require.Equal(t, 1, get(time.Millisecond))
		require.Equal(t, 2, get(15*time.Second))
		require.Equal(t, 3, get(2*time.Second), "one slow read is not a slow cluster")
		require.Equal(t, 3, get(0), "two are")
	})
}
