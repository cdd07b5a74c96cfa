package compatibility_test

import (
	"context"
	"fmt"
	"iter"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
)

// On a busy stream, etcd's confirmation of a watch overtakes its response to an earlier progress request.
//
// Guarantee of docs/guarantees.md: Watches.
func TestProgressOnABusyStreamSkipsNoEvent(t *testing.T) {
	t.Parallel()
	const rounds, busyWatches, valueBytes = 20, 32, 256 << 10
	for _, kind := range kinds() {
		t.Run(kind, func(t *testing.T) {
			ctx := interoptest.Context(t)
			c, err := client.New(client.Config{Endpoints: interoptest.Start(t, kind, 1).Endpoints()})
			require.NoError(t, err)
			defer c.Close()
			var busy []func() client.WatchBatch
			for range busyWatches {
				next, stop := confirmedWatch(ctx, t, c, "busy")
				defer stop()
				busy = append(busy, next)
			}
			skipped := 0
			for round := range rounds {
				key := fmt.Sprint("past/", round)
				past, err := c.Put(ctx, key, nil)
				require.NoError(t, err)
				_, err = c.Put(ctx, "busy", make([]byte, valueBytes))
				require.NoError(t, err)
				c.AskProgress()
				busy[0]() // meanwhile the request leaves, and most of the burst is still queued
				next, stop := confirmedWatch(ctx, t, c, key, client.FromRevision(past.Revision))
				_, err = c.Put(ctx, key, nil)
				require.NoError(t, err)
				if next().Events[0].KV.ModRevision != past.Revision {
					skipped++
				}
				stop()
				for _, next := range busy[1:] {
					next()
				}
			}
			require.Zero(t, skipped, "watches that skipped their first event, of %d", rounds)
		})
	}
}

// confirmedWatch starts a watch and waits until the server has confirmed it.
func confirmedWatch(ctx context.Context, t *testing.T, c *client.Client, key string, opts ...client.WatchOption) (next func() client.WatchBatch, stop func()) {
	pull, stop := iter.Pull2(c.WatchBatches(ctx, key, opts...))
	next = func() client.WatchBatch {
		batch, err, ok := pull()
		require.True(t, ok)
		require.NoError(t, err)
		return batch
	}
	require.True(t, next().Created)
	return next, stop
}
