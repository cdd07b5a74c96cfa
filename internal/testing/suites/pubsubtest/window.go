package pubsubtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// 4,096 messages pass a snoozed one, and the next owner repeats none of them.
//
// Guarantee of recipes/pubsub: Postponed messages.
func testGroupPassesPostponed(t *testing.T, h *harness) {
	const others = 4096
	topic := h.topic(h.Client, "a", pubsub.WithPartitions(1))
	h.publish(topic, "postponed", pubsub.Key("postponed"))
	h.publishAll(topic, others, 100)
	handled := make(chan string, others+1)
	handle := func(_ context.Context, m *pubsub.Msg[string]) error {
		if m.Key == "postponed" {
			return pubsub.Snooze(time.Hour)
		}
		handled <- m.Value
		return nil
	}
	first := h.member("a", client.Config{}, handle)
	for range others {
		conformance.Receive(h.Env, handled)
	}
	h.leave(first)
	lag, err := topic.Group("g").Lag(h.Ctx)
	require.NoError(t, err)
	require.EqualValues(t, 1, lag.Messages)

	h.publish(topic, "last")
	second := h.member("a", client.Config{}, handle, pubsub.WithConcurrency(1))
	require.Equal(t, "last", conformance.Receive(h.Env, handled))
	h.leave(second)
}

// One slot takes a partition in the order of its offsets, whatever the keys are.
//
// Guarantee of recipes/pubsub: Offset order.
func testGroupOffsetOrder(t *testing.T, h *harness) {
	const messages = 600
	for _, keys := range []int{0, 3, messages} {
		name := fmt.Sprint("keys", keys)
		h.publishAll(h.topic(h.Client, name, pubsub.WithPartitions(1)), messages, keys)
		handled := make(chan string, messages)
		m := h.member(name, client.Config{}, func(_ context.Context, m *pubsub.Msg[string]) error {
			handled <- m.Value
			return nil
		}, pubsub.WithConcurrency(1))
		for _, want := range numbers(0, messages) {
			require.Equal(t, want, conformance.Receive(h.Env, handled), name)
		}
		h.leave(m)
	}
}
