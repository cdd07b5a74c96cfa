package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// The long calls outlast the drain timeout and the pause of a handover.
func TestJoinWaitsForRunningCalls(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		const keys = 6
		var calls counts
		h := func(ctx context.Context, m *pubsub.Msg[string]) error {
			assert.Equal(r, 1, calls.add("running "+m.Key+".", 1))
			defer calls.add("running "+m.Key+".", -1)
			if m.Value == "long" {
				assert.NoError(r, work(ctx, 30*time.Second))
			}
			calls.add("handled "+m.Value, 1)
			return nil
		}
		r.publishKeys(keys, "long")
		r.publishKeys(keys, "next")
		r.join(h)
		time.Sleep(time.Second)
		r.join(h)
		time.Sleep(time.Second)
		for i := range keys {
			r.publish(fmt.Sprint("other ", i), "unrelated")
		}
		time.Sleep(15 * time.Second)
		require.Equal(r, []int{0, 0, keys}, []int{calls.of("handled long"), calls.of("handled next"), calls.of("handled unrelated")})
		require.Positive(r, r.events.of("partition stays with this member"))
		time.Sleep(15 * time.Second)
		require.Equal(r, []int{keys, keys}, []int{calls.of("handled long"), calls.of("handled next")})
		require.Equal(r, []int{1, 1}, r.shares())
	})
}

// batchSizes handles n messages in batches of up to 16, and returns the sizes of the calls. The first fails if asked to.
func (r *groupRig) batchSizes(n int, failFirst bool) (sizes []int) {
	for b, err := range r.group.Batches(r.Context(), 16, time.Second) {
		require.NoError(r, err)
		sizes = append(sizes, len(b.Messages))
		if failFirst && len(sizes) == 1 {
			b.Fail(errors.New("connection reset"))
			continue
		}
		n -= len(b.Messages)
		if n == 0 {
			b.Done()
			break
		}
	}
	return sizes
}

func TestBatchesGrowBack(t *testing.T) {
	t.Run("after a failure", func(t *testing.T) {
		inGroupBubble(t, 1, func(r *groupRig) {
			r.publishKeys(40, "v")
			require.Equal(r, []int{16, 8, 16, 16}, r.batchSizes(40, true))
		})
	})
	t.Run("after a crash", func(t *testing.T) {
		inGroupBubble(t, 1, func(r *groupRig) {
			r.publishKeys(40, "v")
			r.batches = 16
			p := r.join(func(ctx context.Context, _ *pubsub.Msg[string]) error { return work(ctx, time.Hour) })
			time.Sleep(time.Second)
			r.kill(p)
			require.Equal(r, []int{8, 16, 16}, r.batchSizes(40, false))
		})
	})
}

// The loop ignores that the commit of a batch's first message was refused.
func TestRefusedCommitKeepsTheOrderOfItsKeyInABatch(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("k", "created", "deleted")
		r.batches = 2
		committed, lease := make(chan string, 2), client.LeaseID(12345)
		r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
			_ = m.Tx(ctx, func(tx *client.Tx) error {
				tx.Put("state", []byte(m.Value), client.WithLease(lease))
				tx.AfterCommit(func(client.Revision) { committed <- m.Value })
				lease = 0
				return nil
			})
			return nil
		})
		require.Equal(r, []string{"created", "deleted"}, []string{<-committed, <-committed})
	})
}

func TestSnoozeOutlastsItsMember(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("k", "v")
		began := time.Now()
		p := r.join(func(context.Context, *pubsub.Msg[string]) error { return pubsub.Snooze(20 * time.Second) })
		time.Sleep(time.Second)
		p.stop()
		attempts := make(chan int, 1)
		r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			attempts <- m.Attempt
			return nil
		})
		require.Equal(r, 1, <-attempts)
		require.InDelta(r, 20, time.Since(began).Seconds(), 1)
	})
}

func TestRepeatsAreShownInTheLag(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("k", "v")
		r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
			return m.Tx(ctx, func(*client.Tx) error { return client.ErrNoSpace })
		}, pubsub.WithDrainTimeout(0))
		time.Sleep(time.Second)
		require.EqualValues(r, 1, r.lag().Failing)
		require.Equal(r, map[string]int{client.ErrNoSpace.Error(): 1}, r.lag().Errors)
	})
}

func TestIdleDurableSubscriberStops(t *testing.T) {
	for name, c := range map[string]struct {
		disturb func(r *groupRig)
		want    error
	}{
		"taken over":    {func(r *groupRig) { r.subscribeDurably() }, pubsub.ErrTaken},
		"name deleted":  {func(r *groupRig) { require.NoError(r, r.topic.DeleteDurable(r.Context(), "d")) }, pubsub.ErrTaken},
		"topic deleted": {func(r *groupRig) { require.NoError(r, pubsub.Delete(r.Context(), r.client, "t")) }, pubsub.ErrNoTopic},
	} {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				old := r.subscribeDurably()
				time.Sleep(2 * time.Second)
				c.disturb(r)
				select {
				case <-old.done:
					require.ErrorIs(r, old.err, c.want)
				case <-time.After(time.Second):
					r.Fatal("the subscription still runs")
				}
			})
		})
	}
}

func (r *groupRig) subscribeDurably() *process {
	p := r.process()
	topic := r.open(p.Client)
	return r.start(p, func(ctx context.Context) error {
		for _, err := range topic.Subscribe(ctx, pubsub.Durable("d", pubsub.Earliest())) {
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// Slow calls overlap in the partition that is to move, and quick ones in the other make the member forget them.
func TestHandoverEndsAmongOverlappingCalls(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		r.publishKeys(16, "v")
		var keys [2][]string // by partition
		for m, err := range r.topic.Retained(r.Context(), pubsub.Earliest()) {
			require.NoError(r, err)
			keys[m.Partition] = append(keys[m.Partition], m.Key)
		}
		h := func(ctx context.Context, m *pubsub.Msg[string]) error {
			if m.Value == "slow" && work(ctx, 23*time.Second) != nil {
				assert.Error(r, r.Context().Err(), "a call was interrupted")
			}
			return nil
		}
		r.join(h)
		time.Sleep(time.Second)
		quick := r.topic.Publisher()
		for round := 0; !slices.Equal(r.shares(), []int{1, 1}); round++ {
			require.Less(r, round, 40, "the new member owns nothing")
			r.publish(keys[1][round%len(keys[1])], "slow")
			for range 300 {
				_, err := quick.Publish(r.Context(), "quick", pubsub.Key(keys[0][0]))
				require.NoError(r, err)
			}
			time.Sleep(5 * time.Second)
			if round == 3 {
				r.join(h)
			}
		}
		require.NoError(r, quick.Close(r.Context()))
	})
}

func TestTwoKillsDoNotSerializeLongCalls(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		const messages = 8
		r.publishKeys(messages, "v")
		var calls counts
		h := func(ctx context.Context, m *pubsub.Msg[string]) error {
			calls.add(fmt.Sprint("crashes ", m.Crashes), 1)
			return work(ctx, 50*time.Second)
		}
		for range 2 {
			p := r.join(h)
			time.Sleep(5 * time.Second)
			r.kill(p)
			<-p.done
		}
		r.join(h)
		time.Sleep(5 * time.Second)
		require.Equal(r, 1, calls.of("crashes 1"), "the first starts alone")
		time.Sleep(30 * time.Second)
		require.Equal(r, messages, calls.of("crashes 1"))
	})
}

func TestDurableRepeatsAreShownInTheLag(t *testing.T) {
	inGroupBubble(t, 4, func(r *groupRig) {
		r.publishKeys(12, "v")
		p := r.process()
		topic := r.open(p.Client)
		r.start(p, func(ctx context.Context) error {
			for m, err := range topic.Subscribe(ctx, pubsub.Durable("d", pubsub.Earliest())) {
				if err != nil {
					return err
				}
				_ = m.Tx(ctx, func(tx *client.Tx) error {
					tx.Require(errors.New("gate is closed"), client.Exists("open").AsHold())
					return nil
				})
			}
			return nil
		})
		time.Sleep(2 * time.Second)
		lag, err := r.topic.DurableLag(r.Context(), "d")
		require.NoError(r, err)
		require.EqualValues(r, 1, lag.Failing)
		require.Len(r, lag.Errors, 1)
		require.Contains(r, fmt.Sprint(lag.Errors), "gate is closed")
		require.Positive(r, r.events.of("gate is closed"))

		_, err = r.client.Put(r.Context(), "open", nil)
		require.NoError(r, err)
		time.Sleep(10 * time.Second)
		p.stop()
		<-p.done
		r.publish("k", "unread")
		lag, err = r.topic.DurableLag(r.Context(), "d")
		require.NoError(r, err)
		require.Equal(r, []int64{1, 0}, []int64{lag.Messages, lag.Failing})
	})
}

func TestMergeChecksItsTopics(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("k", "v")
		merge := func(c *client.Client) (messages int, _ error) {
			ctx, cancel := context.WithTimeout(r.Context(), time.Second)
			defer cancel()
			for _, err := range pubsub.Merge(ctx, pubsub.Earliest(), r.topic, r.open(c, pubsub.Unlimited())) {
				if err != nil {
					return messages, err
				}
				messages++
			}
			return messages, nil
		}
		messages, err := merge(r.client.Namespace(""))
		require.ErrorIs(r, err, context.DeadlineExceeded)
		require.Equal(r, 1, messages)
		_, err = merge(r.client.Namespace("other/"))
		require.ErrorContains(r, err, `in "other/"`)
		messages, err = merge(r.cluster.Client())
		require.ErrorIs(r, err, context.DeadlineExceeded)
		require.Equal(r, 1, messages)
	})
}

func TestJoinThatArrivesAfterTheLeaveRegistersNothing(t *testing.T) {
	const prefix = "topic/t:group/g/member/"
	inGroupBubble(t, 1, func(r *groupRig) {
		var wire clienttest.Wire
		var late *clienttest.Call
		wire.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
			if late == nil && c.Puts() && strings.Contains(fmt.Sprint(c.Req), prefix) {
				late = c
				return clienttest.RequestLost
			}
			return clienttest.Arrives
		})
		c, _ := r.cluster.ClientWith(wire.Config())
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		require.ErrorIs(r, r.open(c).Group("g").Run(ctx, nil), context.DeadlineExceeded)
		_, err := late.Deliver()
		require.NoError(r, err)
		registered, err := r.client.Get(r.Context(), prefix, client.Prefix())
		require.NoError(r, err)
		require.Empty(r, registered.KVs)
	})
}
