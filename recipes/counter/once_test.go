package counter

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// A watch that waits for the cluster ends with the error of its context.
func TestWatchEndsWithItsContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, err := client.New(client.Config{
			Endpoints: []string{"none"}, RequestTimeout: time.Millisecond,
			Dialer: func(context.Context, string) (net.Conn, error) { return nil, errors.New("refused") },
		})
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, cancel)
		for _, err := range NewInt64(c, "n").Watch(ctx) {
			require.ErrorIs(t, err, context.Canceled)
		}
	})
}

func TestCountersOfOneClientDoNotConflict(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		c := m.Client()
		var runs atomic.Int64
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				_, err := NewInt64(c, "n").Update(t.Context(), func(v int64) (int64, error) {
					runs.Add(1)
					m.Elapse(time.Millisecond)
					return v + 1, nil
				})
				assert.NoError(t, err)
			})
		}
		wg.Wait()
		require.EqualValues(t, 10, runs.Load())
	})
}
