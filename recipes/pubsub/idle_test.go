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
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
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
	cases := map[string]func(*topicRig) int64{
		"Subscribe": func(r *topicRig) int64 { return r.read(pubsub.Earliest()) },
		"Durable":   func(r *topicRig) int64 { return r.read(pubsub.Durable("d", pubsub.Earliest())) },
		"Run":       (*topicRig).consume,
		"Match": func(r *topicRig) int64 {
			return r.count(func(ctx context.Context) iter.Seq2[*pubsub.Msg[int], error] {
				return pubsub.Match[int](ctx, r.client, "*", pubsub.Earliest())
			})
		},
	}
	for name, read := range testrun.Sample(cases, "Subscribe", "Run") {
		t.Run(name, func(t *testing.T) {
			inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
				for round := range 2 {
					r.publishAndExit()
					time.Sleep(idleAge * 7 / 4)
					require.Zero(r, read(r))
					require.Zero(r, r.stored())
					require.True(r, round > 0 || trimWarnings(r.log.String()) == 0, "a new consumer has lost nothing")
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
		r.useOtherTopic()
		time.Sleep(11 * time.Minute)
		require.Zero(r, r.stored())
	})
}

func TestExpiredMessagesDoNotKeepTheStoreFull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		member := fixture.Start(t, func(c *server.Config) { c.QuotaBytes = 4 << 20 })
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

// publishUnseen stores a record with a time, as a publisher does that dies before its pass.
func (r *topicRig) publishUnseen(at time.Time) {
	keys := store.KeysOf("t")
	res, err := r.client.Get(r.ctx, keys.Floor)
	require.NoError(r, err)
	value := store.EncodeRecord([]*store.Message{{Payload: []byte("0")}}, at.UnixMilli())
	note := store.Note{Messages: 1, Bytes: int64(len(value))}
	_, err = r.client.Put(r.ctx, sequence.Key(keys.Partition(0), sequence.NewMint().Next(res.Revision, 1), note.String()), value)
	require.NoError(r, err)
}

// useOtherTopic starts the client's rounds.
func (r *topicRig) useOtherTopic() {
	other, err := pubsub.Open[int](r.ctx, r.client, "other", pubsub.MaxAge(time.Hour))
	require.NoError(r, err)
	_, err = other.Publish(r.ctx, 1)
	require.NoError(r, err)
}

// The publisher's clock is behind, or its request has waited through an outage.
func TestFreshMessageWithAnOldTimeIsKept(t *testing.T) {
	for _, behind := range []time.Duration{2 * idleAge, time.Hour} {
		inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
			r.publishAndExit()
			time.Sleep(2 * idleAge)
			r.publishUnseen(time.Now().Add(-behind))
			require.EqualValues(r, 1, r.read(pubsub.Earliest()))
		})
	}
}

func TestWrongClockDeletesNothingFreshOfAnIdleTopic(t *testing.T) {
	const age = 25 * time.Minute
	cases := map[string]pubsub.Option{
		"unchanged": pubsub.MaxAge(age), "set later": pubsub.Unlimited(), "raised": pubsub.MaxAge(time.Second),
	}
	for name, first := range testrun.Sample(cases, "raised") {
		t.Run(name, func(t *testing.T) {
			inTopicBubble(t, []pubsub.Option{first}, func(r *topicRig) {
				r.publishAndExit()
				time.Sleep(5 * time.Second)
				require.NoError(r, r.topic.SetRetention(r.ctx, pubsub.Retention{Age: age}))
				r.backdate()
				require.EqualValues(r, 3, r.read(pubsub.Earliest()))
				r.useOtherTopic()
				time.Sleep(21 * time.Minute)
				require.EqualValues(r, 3, r.stored())
				time.Sleep(10 * time.Minute)
				require.Zero(r, r.stored(), "they still expire")
			})
		})
	}
}

// The later messages share the age mark of the earlier ones.
func TestReaderWithAWrongClockKeepsMessagesForTheirFullAge(t *testing.T) {
	inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
		r.publishAndExit()
		time.Sleep(idleAge / 21)
		r.publishAndExit()
		r.backdate()
		time.Sleep(idleAge - time.Second)
		require.GreaterOrEqual(r, r.read(pubsub.Earliest()), int64(3))
		time.Sleep(idleAge / 5)
		require.Zero(r, r.read(pubsub.Earliest()))
	})
}

// A mark of the earlier age spans more than the whole new age.
func TestReaderWithAWrongClockKeepsFreshMessagesAfterTheAgeIsLowered(t *testing.T) {
	inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(time.Hour)}, func(r *topicRig) {
		r.publishAndExit()
		time.Sleep(2 * idleAge)
		r.publishAndExit()
		require.NoError(r, r.topic.SetRetention(r.ctx, pubsub.Retention{Age: idleAge}))
		r.backdate()
		require.GreaterOrEqual(r, r.read(pubsub.Earliest()), int64(3))
		time.Sleep(idleAge * 5 / 4)
		require.Zero(r, r.read(pubsub.Earliest()))
	})
}

// No pass follows before the lease of the earlier age has expired.
func TestTrimWithAWrongClockKeepsMessagesForARaisedAge(t *testing.T) {
	inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
		r.publishAndExit()
		require.NoError(r, r.topic.SetRetention(r.ctx, pubsub.Retention{Age: 10 * idleAge}))
		time.Sleep(3 * idleAge)
		r.backdate()
		_, err := r.topic.Trim(r.ctx)
		require.NoError(r, err)
		require.EqualValues(r, 3, r.stored())
		time.Sleep(11 * idleAge) // Trim has dated the last two messages
		require.Zero(r, r.read(pubsub.Earliest()), "they still expire")
	})
}

func TestRaisedAgeCountsFromThePublish(t *testing.T) {
	inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
		r.publishAndExit()
		time.Sleep(idleAge * 3 / 4)
		require.NoError(r, r.topic.SetRetention(r.ctx, pubsub.Retention{Age: 2 * idleAge}))
		time.Sleep(idleAge)
		require.EqualValues(r, 3, r.read(pubsub.Earliest()))
		time.Sleep(idleAge * 3 / 4)
		require.Zero(r, r.read(pubsub.Earliest()))
	})
}

func TestRaisedAgeMakesNoOldMessageFresh(t *testing.T) {
	inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
		r.publishAndExit()
		time.Sleep(5 * idleAge)
		require.NoError(r, r.topic.SetRetention(r.ctx, pubsub.Retention{Age: 2 * idleAge}))
		_, err := r.topic.Trim(r.ctx)
		require.NoError(r, err)
		require.Zero(r, r.stored())
	})
}

func TestLoweredAgeAppliesAtTheNextPass(t *testing.T) {
	inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(time.Hour)}, func(r *topicRig) {
		r.publishAndExit()
		time.Sleep(2 * idleAge)
		require.NoError(r, r.topic.SetRetention(r.ctx, pubsub.Retention{Age: idleAge}))
		require.Zero(r, r.read(pubsub.Earliest()))
	})
}

func TestLastMessagesOfARunningPublisherExpire(t *testing.T) {
	inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
		r.publish(3)
		time.Sleep(3 * idleAge)
		require.Zero(r, r.read(pubsub.Earliest()))
	})
}

func TestRoundsKeepWhatIsWithinTheLimits(t *testing.T) {
	inTopicBubble(t, []pubsub.Option{pubsub.Interest(), pubsub.MaxMessages(3), pubsub.MaxAge(time.Hour)}, func(r *topicRig) {
		r.publishAndExit()
		for key, value := range map[string]string{"topics/own": "text", "topics/own2": `{"partitions":1,"retention":{"age":1}}`} {
			_, err := r.client.Put(r.ctx, key, []byte(value))
			require.NoError(r, err)
		}
		r.useOtherTopic()
		time.Sleep(11 * time.Minute)
		require.EqualValues(r, 3, r.stored())
		for prefix, keys := range map[string]int{"topics/own": 2, "topic/own": 0} {
			res, err := r.client.Get(r.ctx, prefix, client.Prefix())
			require.NoError(r, err)
			require.Len(r, res.KVs, keys)
		}
	})
}

// A stored topic may have only one of the keys of the age guard, or neither.
func TestMessagesThatWereNotTimedExpireAfterAFullAge(t *testing.T) {
	for _, missing := range [][]string{{"timed"}, {"timed", "fresh"}} {
		inTopicBubble(t, []pubsub.Option{pubsub.MaxAge(idleAge)}, func(r *topicRig) {
			r.publishAndExit()
			for _, key := range missing {
				_, err := r.client.Txn().Then(client.OpDelete("topic/t:" + key)).Commit(r.ctx)
				require.NoError(r, err)
			}
			r.backdate()
			for _, kept := range []int64{3, 3, 0} {
				require.Equal(r, kept, r.read(pubsub.Earliest()), "without %v", missing)
				time.Sleep(idleAge * 4 / 5)
			}
		})
	}
}
