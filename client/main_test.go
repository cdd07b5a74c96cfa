package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// The figures of "Failover" in the package documentation.
const (
	redialDelayMax  = 250 * time.Millisecond
	requestSilence  = time.Second
	streamSilence   = 2 * time.Second
	probeInterval   = time.Second
	probeTimeout    = time.Second
	drainTimeout    = time.Second
	pipeRetry       = time.Second
	leaderSilence   = 150 * time.Millisecond
	searchWritesMin = 16
	busyWrites      = 32
	busyTime        = time.Second
)

func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.Overlap()
	testrun.TempInMemory()
	testrun.ExamplesNeedRealTime()
	goleak.VerifyTestMain(m)
}

// inBubble runs f with a cluster of n members and a client of it, on a clock of its own: hours take no time, and a
// moment is exact. At the end everything must have stopped, or synctest fails the test.
func inBubble(t *testing.T, n int, change func(cfg *Config), f func(ctx context.Context, fake *fakeCluster, c *Client)) {
	bubble.Test(t, func(t *testing.T) {
		fake := newFakeCluster(n)
		defer fake.stop()
		cfg := fake.config()
		if change != nil {
			change(&cfg)
		}
		c, err := New(cfg)
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		synctest.Wait() // all connections stand
		f(t.Context(), fake, c)
	})
}

// took returns how long f takes on the bubble's clock.
func took(f func()) time.Duration {
	start := time.Now()
	f()
	return time.Since(start)
}

// pass lets time pass on the bubble's clock.
func pass(d time.Duration) { bubble.Sleep(d) }
