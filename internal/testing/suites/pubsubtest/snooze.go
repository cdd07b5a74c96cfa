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

// A snoozed message counts no attempt, frees its slot, and holds up only its own key.
func testGroupSnooze(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a")
	h.publish(topic, "parked", pubsub.Key("parked"))
	h.publish(topic, "behind parked", pubsub.Key("parked"))
	h.publish(topic, "first", pubsub.Key("k"))
	h.publish(topic, "second", pubsub.Key("k"))
	handled := make(chan string, 4)
	calls := make(map[string]int) // one handler runs at a time
	m := h.member("a", client.Config{}, func(_ context.Context, m *pubsub.Msg[string]) error {
		switch calls[m.Value]++; {
		case m.Value == "parked" && calls[m.Value] == 1:
			return pubsub.Snooze(time.Hour)
		case m.Value == "first" && calls[m.Value] <= 3:
			return fmt.Errorf("not yet: %w", pubsub.Snooze(time.Millisecond))
		}
		handled <- fmt.Sprint(m.Value, " ", m.Attempt)
		return nil
	}, pubsub.WithMaxAttempts(1), pubsub.WithConcurrency(1))
	require.Equal(t, "first 1", conformance.Receive(h.Env, handled))
	require.Equal(t, "second 1", conformance.Receive(h.Env, handled))
	h.leave(m)
	require.Empty(t, handled)
	require.Empty(t, h.letters(topic.Group("g")))
}
