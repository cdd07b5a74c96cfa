package pubsubtest

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// testGroupBulk: copies share commits and keep the order of their key, also under a size limit.
func testGroupBulk(t *testing.T, h *harness) {
	const n = 120
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(2))
	require.NoError(t, topic.SetRetention(h.Ctx, pubsub.Retention{Messages: 10_000}))
	group := topic.Group("g")
	require.NoError(t, group.Seek(h.Ctx, pubsub.Earliest()))
	h.publishAll(topic, n, 1)
	got := make(chan *pubsub.Msg[string], n)
	discardAll := func() (commits map[client.Revision]bool) {
		m := h.member("a", client.Config{}, func(_ context.Context, m *pubsub.Msg[string]) error {
			got <- m
			return pubsub.Discard(nil)
		})
		defer h.leave(m)
		commits = make(map[client.Revision]bool)
		for i := range n {
			msg := conformance.Receive(h.Env, got)
			require.Equal(t, fmt.Sprint(i), msg.Value)
			commits[msg.Offset.Revision] = true
		}
		h.AwaitKeys("topic/a:group/g/dead/", n)
		return commits
	}
	discardAll()
	stale := h.letters(group)
	twice := func(yield func(*pubsub.DeadLetter[string], error) bool) {
		for _, l := range stale {
			for range 2 {
				if !yield(l, nil) {
					return
				}
			}
		}
	}
	redriven, err := group.RedriveAll(h.Ctx, twice)
	require.NoError(t, err)
	require.Equal(t, n, redriven)
	require.LessOrEqual(t, len(discardAll()), n/20)

	purged, err := group.PurgeAll(h.Ctx, twice)
	require.NoError(t, err)
	require.Zero(t, purged, "these messages have died again")
	purged, err = group.PurgeAll(h.Ctx, group.Dead(h.Ctx))
	require.NoError(t, err)
	require.Equal(t, n, purged)
	require.Empty(t, h.letters(group))
}
