package harness_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// A write takes at least a sync and a round trip, and none commits while all disks stall.
func TestDelays(t *testing.T) {
	const delay = 50 * time.Millisecond
	_, err := harness.Build(t.Context(), harness.ToolLatchkey) // from an empty cache that takes minutes
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := harness.Start(ctx, harness.Config{
		Kind: harness.Latchkey, Members: 3, Network: true, Disks: true, Flags: []string{"--election-timeout=1000"},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	kv, err := c.Client()
	require.NoError(t, err)
	defer kv.Close()
	put := func() time.Duration {
		began := time.Now()
		_, err := kv.Put(ctx, "k", "v")
		require.NoError(t, err)
		return time.Since(began)
	}
	put()

	c.DelayLinks(delay)
	require.GreaterOrEqual(t, put(), 2*delay)
	c.DelayLinks(0)
	for _, m := range c.Members {
		m.DelaySyncs(2 * delay)
	}
	require.GreaterOrEqual(t, put(), 2*delay)

	began := time.Now()
	for _, m := range c.Members {
		m.DelaySyncs(0)
		time.AfterFunc(10*delay, m.StallSyncs())
	}
	put()
	require.GreaterOrEqual(t, time.Since(began), 10*delay)
}
