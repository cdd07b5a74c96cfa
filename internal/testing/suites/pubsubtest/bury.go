package pubsubtest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// testGroupBury buries a message while its group is stopped, and one that waits for its retry.
func testGroupBury(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(2))
	group := topic.Group("g")
	require.NoError(t, group.Seek(h.Ctx, pubsub.Earliest()))
	offsets := make(map[string]pubsub.Offset)
	for _, v := range []string{"first", "unwanted", "bad", "last"} {
		offsets[v] = h.publish(topic, v, pubsub.Key("k"))
	}
	require.NoError(t, group.Bury(h.Ctx, offsets["unwanted"]))

	got := make(chan string, 10)
	m := h.member("a", client.Config{}, func(_ context.Context, m *pubsub.Msg[string]) error {
		got <- m.Value
		if m.Value == "bad" {
			return pubsub.Retry(errors.New("no such customer"), time.Hour)
		}
		return nil
	})
	require.Equal(t, "first", conformance.Receive(h.Env, got))
	require.Equal(t, "bad", conformance.Receive(h.Env, got))
	h.Await("topic/a:group/g/cursor/", func(kvs []client.KV) bool {
		return strings.Contains(string(kvs[0].Value)+string(kvs[1].Value), "no such customer")
	})
	for range 2 {
		require.NoError(t, group.Bury(h.Ctx, offsets["bad"]))
	}
	require.Equal(t, "last", conformance.Receive(h.Env, got))
	h.leave(m)

	letters := h.letters(group)
	require.Len(t, letters, 2)
	require.Equal(t, "unwanted", letters[0].Msg.Value)
	require.Equal(t, "buried by an operator", letters[0].Error)
	require.Equal(t, "bad", letters[1].Msg.Value)
	require.Equal(t, 1, letters[1].Msg.Attempt)
	require.Equal(t, "buried by an operator; last error: no such customer", letters[1].Error)
	lag, err := group.Lag(h.Ctx)
	require.NoError(t, err)
	require.Zero(t, lag.Messages)
}

// testBuryRefuses: Bury says why it has nothing to bury.
func testBuryRefuses(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(2))
	group, other := topic.Group("g"), topic.Group("other")
	refuses := func(o pubsub.Offset, why string) {
		t.Helper()
		err := group.Bury(h.Ctx, o)
		require.ErrorIs(t, err, pubsub.ErrNoMessage)
		require.ErrorContains(t, err, why)
	}
	handled := h.publish(topic, "handled")
	require.ErrorIs(t, group.Bury(h.Ctx, handled), pubsub.ErrNoGroup)
	require.NoError(t, group.Seek(h.Ctx, pubsub.Latest()))
	refuses(handled, "already handled")
	refuses(pubsub.Offset{}, "no such message")
	refuses(pubsub.Offset{Revision: handled.Revision, Index: handled.Index + 1}, "no such message")
	refuses(pubsub.Offset{Revision: handled.Revision + 1e6}, "no such message")

	require.NoError(t, other.Seek(h.Ctx, pubsub.Earliest()))
	require.NoError(t, other.Bury(h.Ctx, handled))
	require.NoError(t, other.Redrive(h.Ctx, h.letters(other)[0]))
	var redriven pubsub.Offset
	for b, err := range other.Batches(h.Ctx, 1, 0) {
		require.NoError(t, err)
		redriven = b.Messages[0].Offset
		break
	}
	refuses(redriven, `redriven for group "other"`)
	for range 2 {
		require.NoError(t, other.Bury(h.Ctx, redriven))
	}
	require.Equal(t, handled, h.letters(other)[0].Msg.Offset, "a letter has the first offset")

	trimmed := h.publish(topic, "trimmed")
	h.publish(topic, "kept")
	require.NoError(t, topic.SetRetention(h.Ctx, pubsub.Retention{Messages: 1}))
	_, err := topic.Trim(h.Ctx)
	require.NoError(t, err)
	refuses(trimmed, "trimmed up to revision")
	require.NoError(t, other.Bury(h.Ctx, handled), "it has a dead letter")
	require.Empty(t, h.letters(group))
}
