package pubsub_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func TestPublisherLogsALostMessageWithoutAFlush(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		publisher := r.open(r.process().Client).Publisher()
		require.NoError(r, pubsub.Delete(r.Context(), r.client, "t"))
		pending, err := publisher.Publish(r.Context(), "v")
		require.NoError(r, err)
		_, err = pending.Wait(r.Context())
		require.Error(r, err)
		require.Equal(r, 1, r.events.of("publisher has given up"))
		require.Error(r, publisher.Close(r.Context()))
	})
}

func TestUselessLimitsAreLogged(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		c := r.process().Client
		r.open(c, pubsub.Unlimited())
		r.open(c, pubsub.MaxAge(time.Hour), pubsub.MaxBytes(0))
		require.Zero(r, r.events.of("topic's options"))
		r.open(c, pubsub.MaxAge(0))
		require.Equal(r, 1, r.events.of("topic's options set no positive limit"))
		r.open(c, pubsub.MaxAge(86400))
		require.Equal(r, 1, r.events.of("topic's options set a MaxAge"))
	})
}

func TestInterestWithoutConsumersIsLogged(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.topic = r.open(r.process().Client)
		require.NoError(r, r.topic.SetRetention(r.Context(), pubsub.Retention{Interest: true}))
		for range 4 {
			r.publish("k", "v")
			time.Sleep(11 * time.Second)
		}
		require.Equal(r, 1, r.events.of("no group or durable subscription"))
	})
}

func TestSecondLoopFromLatestIsLogged(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		c, warnings := r.cluster.WarningClient()
		ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		messages := r.open(c).Subscribe(ctx, pubsub.Latest())
		r.publish("k", "first", "skipped")
		for _, err := range messages {
			require.NoError(r, err)
			break
		}
		require.Empty(r, warnings())
		for _, err := range messages {
			require.ErrorIs(r, err, context.DeadlineExceeded)
		}
		require.Contains(r, warnings(), "use After or Durable")
	})
}
