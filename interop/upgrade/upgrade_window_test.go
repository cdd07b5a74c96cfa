package upgrade_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// fleetTask is a message of testdata/mixedfleet.
type fleetTask struct {
	Stream string
	N      int
}

// A member of 0.4.0, the last release with a window of 256 messages, takes over a cursor that lists far more handled
// ones. It commits the unfinished messages among them, and no other again.
func TestReleaseWithASmallWindowTakesOverALongCursor(t *testing.T) {
	t.Parallel()
	const messages, postponedEvery = 4200, 1400
	old := earlierRelease(t, "0.4.0")
	f := newMixedFleet(t, []release.Release{old})
	ctx := interoptest.Context(t)
	topic, err := pubsub.Open[fleetTask](ctx, f.client, "mixed", pubsub.WithPartitions(6), pubsub.MaxAge(time.Hour))
	require.NoError(t, err)
	keys := keysOfOnePartition(t, f.client, 6)
	publisher := topic.Publisher()
	for n := range messages {
		key := keys[min(n%postponedEvery, 1)]
		_, err := publisher.Publish(ctx, fleetTask{Stream: "long", N: n}, pubsub.Key(key))
		require.NoError(t, err)
	}
	require.NoError(t, publisher.Close(ctx))

	running, stop := context.WithCancel(ctx)
	defer stop()
	var committed atomic.Int64
	err = topic.Group("all").Run(running, func(ctx context.Context, m *pubsub.Msg[fleetTask]) error {
		if m.Key == keys[0] {
			return pubsub.Snooze(time.Second)
		}
		err := m.Tx(ctx, func(tx *client.Tx) error {
			tx.Put(fmt.Sprintf("done/long/%06d", m.Value.N), nil)
			return nil
		})
		if err == nil && committed.Add(1) == messages-messages/postponedEvery {
			stop()
		}
		return err
	})
	require.ErrorIs(t, err, context.Canceled)

	_, err = queue.Open[fleetTask](ctx, f.client, "mixed", queue.WithShards(6), queue.WithPriorities(2)) // for awaitEmpty
	require.NoError(t, err)
	require.NoError(t, f.start(old.Version).stdin.Close())
	f.awaitEmpty()
	done, err := f.client.Get(interoptest.Context(t), "done/long/", client.Prefix())
	require.NoError(t, err)
	require.Equal(t, messages, len(done.KVs))
	for _, kv := range done.KVs {
		require.EqualValues(t, 1, kv.Version, "%s was handled more than once", kv.Key)
	}
}

// keysOfOnePartition returns two keys that share a partition in topics with so many partitions.
func keysOfOnePartition(t *testing.T, c *client.Client, partitions int) (keys []string) {
	ctx := interoptest.Context(t)
	topic, err := pubsub.Open[int](ctx, c, "keys", pubsub.WithPartitions(partitions), pubsub.Unlimited())
	require.NoError(t, err)
	for n := range partitions + 1 {
		_, err := topic.Publish(ctx, n, pubsub.Key(fmt.Sprint(n)))
		require.NoError(t, err)
	}
	byPartition := make(map[int][]string)
	for m, err := range topic.Subscribe(ctx, pubsub.Earliest()) {
		require.NoError(t, err)
		keys = append(byPartition[m.Partition], m.Key)
		byPartition[m.Partition] = keys
		if len(keys) == 2 {
			break
		}
	}
	return keys
}
