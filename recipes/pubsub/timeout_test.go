package pubsub_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// untilTimeout returns a handler that counts its calls under a name, and returns when its context ends.
func untilTimeout(calls *counts, name string) handlerFunc {
	return func(ctx context.Context, _ *pubsub.Msg[string]) error {
		calls.add(name, 1)
		return work(ctx, time.Hour)
	}
}

// Guarantee of recipes/pubsub: Timeouts.
func TestTimedOutMessageGoesToAHealthyMember(t *testing.T) {
	t.Parallel()
	cases := []struct{ partitions, wedged, batches int }{{1, 1, 0}, {1, 3, 0}, {4, 1, 0}, {4, 3, 0}, {4, 3, 4}}
	for _, c := range testrun.Size(cases[3:], cases, cases) {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			inGroupBubble(t, c.partitions, func(r *groupRig) {
				r.batches = c.batches
				opts := []pubsub.RunOption{pubsub.WithTimeout(time.Second), pubsub.WithMaxAttempts(c.wedged + 1), backoffOf(0)}
				var calls counts
				for range c.wedged {
					r.join(untilTimeout(&calls, "wedged"), opts...)
				}
				r.cluster.Elapse(time.Second)
				r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
					if m.Value == "second" && calls.of(m.Key+" first") == 0 {
						calls.add("out of order", 1)
					}
					calls.add(m.Key+" "+m.Value, 1)
					return nil
				}, opts...)
				r.cluster.Elapse(time.Second)
				r.publishKeys(8, "first")
				r.publishKeys(8, "second")
				for began := time.Now(); r.lag().Messages > 0; r.cluster.Elapse(time.Second) {
					require.Less(r, time.Since(began), 5*time.Minute)
				}
				require.Empty(r, r.deadValues())
				require.Positive(r, calls.of("wedged"))
				require.Equal(r, 16, calls.of("key"))
				require.Zero(r, calls.of("out of order"))
			})
		})
	}
}

func TestMessageThatTimesOutEverywhereIsBuried(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 3, func(r *groupRig) {
		var calls counts
		for i := range 3 {
			r.join(untilTimeout(&calls, fmt.Sprint("member ", i)), pubsub.WithTimeout(time.Second), pubsub.WithMaxAttempts(5), backoffOf(time.Second))
		}
		r.cluster.Elapse(time.Second)
		r.publish("k", "v")
		r.cluster.Elapse(20 * time.Second)
		require.Equal(r, []string{"v"}, r.deadValues())
		require.Equal(r, 5, calls.of("member"))
		for i := range 3 {
			require.Positive(r, calls.of(fmt.Sprint("member ", i)))
		}
		require.Equal(r, []int{1, 1, 1}, r.shares())
	})
}

// After its lost session, the second member no longer knows that it has tried the message.
func TestMessageThatTimedOutElsewhereAndHangsHereIsPassedOn(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		var calls counts
		opts := []pubsub.RunOption{pubsub.WithTimeout(time.Second), backoffOf(30 * time.Second)}
		first := r.join(untilTimeout(&calls, "timeout"), opts...)
		r.publish("k", "hangs")
		time.Sleep(3 * time.Second)
		first.stop()
		<-first.done
		second := r.join(r.hanging(&calls, 0), opts...)
		time.Sleep(35 * time.Second)
		r.loseSession(second)
		time.Sleep(5 * time.Second)
		r.join(taking(0), opts...)
		time.Sleep(time.Minute)
		require.Equal(r, 1, calls.of("timeout"))
		require.Equal(r, 1, calls.of("hangs"))
		require.Zero(r, r.lag().Messages)
		require.Empty(r, r.deadValues())
	})
}

func TestMessageThatHangsElsewhereAndTimedOutHereIsPassedOn(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		var calls counts
		opts := []pubsub.RunOption{pubsub.WithTimeout(time.Second), pubsub.WithMaxAttempts(3), backoffOf(30 * time.Second)}
		r.join(r.hanging(&calls, 0), opts...)
		r.publish("k", "hangs")
		time.Sleep(5 * time.Second)
		r.join(untilTimeout(&calls, "timeout"), opts...)
		time.Sleep(40 * time.Second)
		r.join(taking(0), opts...)
		time.Sleep(2 * time.Minute)
		require.Empty(r, r.deadValues())
		require.Zero(r, r.lag().Messages)
		require.Equal(r, 1, calls.of("hangs"))
		require.Equal(r, 1, calls.of("timeout"))
	})
}
