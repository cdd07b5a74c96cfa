package pubsub_test

import (
	"context"
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/inmemory"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/server"
)

const idleAge = 40 * time.Second

// publishAndExit publishes three messages in transactions of a process that ends at once.
func (r *topicRig) publishAndExit() {
	c := r.member.Client()
	topic := r.open(c)
	for i := range 3 {
		require.NoError(r, c.Update(r.ctx, func(tx *client.Tx) error { return topic.PublishTx(tx, i) }))
	}
	require.NoError(r, c.Close())
}

func (r *topicRig) stored() int64 {
	return r.count(func(ctx context.Context) iter.Seq2[*pubsub.Msg[int], error] {
		return r.topic.Retained(ctx, pubsub.Earliest())
	})
}

func TestReaderOfAnIdleTopicGetsNothingExpired(t *testing.T) {
	for name, read := range map[string]func(*topicRig) int64{
		"Subscribe": func(r *topicRig) int64 { return r.read(pubsub.Earliest()) },
		"Durable":   func(r *topicRig) int64 { return r.read(pubsub.Durable("d", pubsub.Earliest())) },
		"Run":       (*topicRig).consume,
		"Match": func(r *topicRig) int64 {
			return r.count(func(ctx context.Context) iter.Seq2[*pubsub.Msg[int], error] {
				return pubsub.Match[int](ctx, r.client, "*", pubsub.Earliest())
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
				for round := range 2 {
					r.publishAndExit()
					time.Sleep(idleAge * 7 / 4)
					require.Zero(r, read(r))
					require.Zero(r, r.stored())
					require.True(r, round > 0 || r.warnings.Load() == 0, "a new consumer has lost nothing")
				}
			})
		})
	}
}

func TestShortLivedPublishersKeepTheMaximumAge(t *testing.T) {
	for pause, kept := range map[time.Duration]int64{idleAge * 3 / 4: 6, idleAge * 5 / 2: 3} {
		inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
			r.publishAndExit()
			for range 3 {
				time.Sleep(pause)
				r.publishAndExit()
				require.Equal(r, kept, r.stored(), "every %v", pause)
			}
		})
	}
}

func TestUnusedTopicIsTrimmedByTheUsersOfOthers(t *testing.T) {
	inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
		r.publishAndExit()
		other, err := pubsub.Open[int](r.ctx, r.client, "other", pubsub.MaxAge(time.Hour))
		require.NoError(r, err)
		_, err = other.Publish(r.ctx, 1)
		require.NoError(r, err)
		time.Sleep(11 * time.Minute)
		require.Zero(r, r.stored())
	})
}

func TestExpiredMessagesDoNotKeepTheStoreFull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		member := inmemory.Start(t, func(c *server.Config) { c.QuotaBytes = 4 << 20 })
		publish := func(name string) error {
			c := member.Client()
			defer c.Close()
			topic, err := pubsub.Open[string](t.Context(), c, name, pubsub.MaxAge(idleAge))
			require.NoError(t, err)
			_, err = topic.Publish(t.Context(), strings.Repeat("x", 300<<10))
			return err
		}
		var err error
		for err == nil {
			err = publish("unused")
		}
		time.Sleep(2 * idleAge)
		require.ErrorIs(t, publish("other"), client.ErrNoSpace)
		time.Sleep(10 * time.Second)
		require.NoError(t, publish("other"))
	})
}
