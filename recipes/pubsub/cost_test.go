package pubsub_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// openMany creates topics below "t/", each with the message "idle".
func openMany(t *testing.T, c *client.Client, n, partitions int) (topics []*pubsub.Topic[string], last pubsub.Offset) {
	for i := range n {
		topic, err := pubsub.Open[string](t.Context(), c, fmt.Sprintf("t/%03d", i), pubsub.Unlimited(), pubsub.WithPartitions(partitions))
		require.NoError(t, err)
		last, err = topic.Publish(t.Context(), "idle")
		require.NoError(t, err)
		topics = append(topics, topic)
	}
	return topics, last
}

// matchUntilLast returns how many messages a pattern yields up to the message "last", and how many requests that takes.
func matchUntilLast(t *testing.T, member *fixture.Member, from pubsub.Start) (messages int, requests int64) {
	var traffic fixture.Traffic
	counted, _ := member.ClientWith(traffic.Config())
	for m, err := range pubsub.Match[string](t.Context(), counted, "t/*", from) {
		require.NoError(t, err)
		messages++
		if m.Value == "last" {
			break
		}
	}
	return messages, traffic.Requests.Load()
}

func TestAPatternTakesNoRequestForEachTopic(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const n = 100
		member := fixture.Start(t)
		topics, before := openMany(t, member.Client(), n, 1)
		last, err := topics[n/2].Publish(t.Context(), "last")
		require.NoError(t, err)

		messages, requests := matchUntilLast(t, member, pubsub.Earliest())
		require.Equal(t, n+1, messages)
		require.LessOrEqual(t, requests, int64(15))
		messages, requests = matchUntilLast(t, member, pubsub.After(before))
		require.Equal(t, 1, messages)
		require.LessOrEqual(t, requests, int64(10))

		var traffic fixture.Traffic
		counted, _ := member.ClientWith(traffic.Config())
		extents, err := pubsub.Extents(t.Context(), counted, "t/*")
		require.NoError(t, err)
		require.LessOrEqual(t, traffic.Requests.Load(), int64(6))
		require.Len(t, extents, n)
		want, err := topics[n-1].Extent(t.Context())
		require.NoError(t, err)
		require.Equal(t, want.Created, extents[topics[n-1].Name()].Created)
		require.GreaterOrEqual(t, extents[topics[n-1].Name()].Revision, last.Revision)
	})
}

func TestAPatternStartsOnAServerWithALowerLimitOfOperations(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const n = 40
		member := fixture.Start(t, func(conf *server.Config) { conf.MaxTxnOps = 64 })
		topics, _ := openMany(t, member.Client(), n, 1)
		_, err := topics[0].Publish(t.Context(), "last")
		require.NoError(t, err)
		messages, _ := matchUntilLast(t, member, pubsub.Earliest())
		require.Equal(t, n+1, messages)
	})
}

func TestIdlePartitionsDoNotSlowDownTheBacklogOfABusyOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const idle, backlog = 20, 300
		member := fixture.Start(t)
		topics, _ := openMany(t, member.Client(), idle, 32) // a read of all partitions takes 10 requests
		for range backlog {
			_, err := topics[0].Publish(t.Context(), "busy", pubsub.Key("k"))
			require.NoError(t, err)
		}
		_, err := topics[0].Publish(t.Context(), "last", pubsub.Key("k"))
		require.NoError(t, err)

		messages, requests := matchUntilLast(t, member, pubsub.Earliest())
		require.Equal(t, idle+backlog+1, messages)
		require.LessOrEqual(t, requests, int64(50))
	})
}

func TestLagTakesNoRequestForEachPartition(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		var traffic fixture.Traffic
		counted, _ := fixture.Start(t).ClientWith(traffic.Config())
		topics, first := openMany(t, counted, 1, 60)
		g := topics[0].Group("g")
		require.NoError(t, g.Seek(ctx, pubsub.After(first)))
		for i := range 100 {
			_, err := topics[0].Publish(ctx, "new", pubsub.Key(fmt.Sprint(i)))
			require.NoError(t, err)
		}

		traffic.Requests.Store(0)
		exact, err := g.Lag(ctx)
		require.NoError(t, err)
		require.EqualValues(t, 100, exact.Messages)
		require.LessOrEqual(t, traffic.Requests.Swap(0), int64(5))
		estimate, _, err := g.EstimateLag(ctx)
		require.NoError(t, err)
		require.Equal(t, exact, estimate)
		require.LessOrEqual(t, traffic.Requests.Load(), int64(5))
	})
}
