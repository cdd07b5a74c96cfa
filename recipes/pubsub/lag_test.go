package pubsub_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestEstimateLag(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cluster := t.Context(), servertest.One(t)
		open := func(c *client.Client) *pubsub.Topic[int] {
			topic, err := pubsub.Open[int](ctx, c, "events", pubsub.Unlimited(), pubsub.WithPartitions(2))
			require.NoError(t, err)
			return topic
		}
		c := cluster.Client()
		topic, idle := open(c), open(cluster.Client())
		publish := func(topic *pubsub.Topic[int], n int) (last pubsub.Offset) {
			for i := range n {
				var err error
				last, err = topic.Publish(ctx, i)
				require.NoError(t, err)
			}
			return last
		}
		g := topic.Group("g")
		expect := func(messages int64, wantEstimated bool) {
			t.Helper()
			exact, err := g.Lag(ctx)
			require.NoError(t, err)
			require.Equal(t, messages, exact.Messages)
			estimate, estimated, err := g.EstimateLag(ctx)
			require.NoError(t, err)
			require.Equal(t, wantEstimated, estimated)
			require.Equal(t, exact, estimate, "a sample of records of one size is right")
		}
		_, _, err := g.EstimateLag(ctx)
		require.ErrorIs(t, err, pubsub.ErrNoGroup)
		require.NoError(t, g.Seek(ctx, pubsub.Earliest()))
		expect(0, false)
		publish(topic, 100)
		expect(100, false)
		last := publish(topic, 900)
		expect(1000, true)

		// Handled records do not count, and one whose key sorts among them does.
		require.NoError(t, g.Seek(ctx, pubsub.After(last)))
		expect(0, false)
		publish(idle, 1)
		expect(1, false)
		require.NoError(t, c.Update(ctx, func(tx *client.Tx) error {
			for i := range 10 {
				require.NoError(t, topic.PublishTx(tx, i, pubsub.Key("one record")))
			}
			return nil
		}))
		expect(11, false)
	})
}
