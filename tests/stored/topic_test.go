package stored_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func openTopic(t *testing.T, m *member, name string) *pubsub.Topic[string] {
	topic, err := pubsub.Open[string](t.Context(), m.client, name)
	require.NoError(t, err)
	return topic
}

func valuesOf(messages []*pubsub.Msg[string]) (values []string) {
	for _, m := range messages {
		values = append(values, m.Value)
	}
	return values
}

func resumeSubscription(t *testing.T, m *member) {
	ctx := within(t, time.Minute)
	_, info, err := pubsub.Inspect(ctx, m.client, "orders")
	require.NoError(t, err)
	retention := pubsub.Retention{Age: 24 * time.Hour, Messages: 100, Bytes: 1 << 20}
	require.Equal(t, pubsub.Info{Name: "orders", Partitions: 2, Retention: retention}, info)
	topic := openTopic(t, m, "orders")
	_, err = topic.Publish(ctx, "one again", pubsub.DedupID("first"))
	require.ErrorIs(t, err, pubsub.ErrDuplicate)
	_, err = topic.Publish(ctx, "seven")
	require.NoError(t, err)

	want := []string{"one", "two", "three", "four", "five", "six", "seven"}
	require.Equal(t, want, valuesOf(take(t, 7, topic.Subscribe(ctx, pubsub.Earliest()))))
	rest := take(t, 6, topic.Subscribe(ctx, pubsub.Durable("audit")))
	require.Equal(t, want[1:], valuesOf(rest))
	require.Equal(t, note[pubsub.Offset](t, m, "offset"), rest[0].Offset)
	require.Equal(t, "k", rest[0].Key)
	require.Equal(t, pubsub.Header{"h": "v"}, rest[0].Header)
}

// runGroup runs a member of the group "g" for d, and returns its calls by key. No message may be left.
func runGroup(t *testing.T, topic *pubsub.Topic[string], d time.Duration) map[string][]call {
	var mu sync.Mutex
	calls := make(map[string][]call)
	err := topic.Group("g").Run(within(t, d), func(_ context.Context, m *pubsub.Msg[string]) error {
		mu.Lock()
		defer mu.Unlock()
		calls[m.Key] = append(calls[m.Key], call{Value: m.Value, Attempt: m.Attempt, Crashes: m.Crashes})
		return nil
	})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	lag, err := topic.Group("g").Lag(t.Context())
	require.NoError(t, err)
	require.Zero(t, lag.Messages, "%v", calls)
	return calls
}

func resumeGroup(t *testing.T, m *member) {
	topic := openTopic(t, m, "payments")
	require.Equal(t, map[string][]call{
		"c": {{Value: "failed", Attempt: 2}, {Value: "behind failed", Attempt: 1}},
		"d": firstCalls("running"),
	}, runGroup(t, topic, 70*time.Second))

	group := topic.Group("g")
	letters := take(t, 2, group.Dead(t.Context()))
	require.Len(t, letters, 1)
	require.Equal(t, "card refused", letters[0].Error)
	require.Equal(t, pubsub.Header{"h": "v"}, letters[0].Msg.Header)
	require.NoError(t, group.Redrive(t.Context(), letters[0]))
	require.Equal(t, map[string][]call{"b": firstCalls("dead")}, runGroup(t, topic, 5*time.Second))
	require.Empty(t, take(t, 1, group.Dead(t.Context())))
}

// Two members have died with the message. Only the second death counts, because that member had marked its call.
func finishCrashedMessages(t *testing.T, m *member) {
	want := []call{{Value: "running", Attempt: 2, Crashes: 1}, {Value: "behind", Attempt: 1}}
	require.Equal(t, map[string][]call{"k": want}, runGroup(t, openTopic(t, m, "crashing"), 30*time.Second))
}

func finishTimedOutMessages(t *testing.T, m *member) {
	for _, name := range []string{"slow", "hanging"} {
		want := []call{{Value: name, Attempt: 2}, {Value: "behind", Attempt: 1}}
		require.Equal(t, map[string][]call{"k": want}, runGroup(t, openTopic(t, m, name), 70*time.Second))
	}
}
