package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// The limits that Snooze states.
const (
	unfinishedMax = 256
	readMax       = 4096 + unfinishedMax
)

// publishNumbers publishes "0", "1", ... under as many keys, which begin with "0" too.
func (r *groupRig) publishNumbers(n, keys int) {
	p := r.topic.Publisher()
	for i := range n {
		_, err := p.Publish(r.Context(), strconv.Itoa(i), pubsub.Key(strconv.Itoa(i%keys)))
		require.NoError(r, err)
	}
	require.NoError(r, p.Close(r.Context()))
}

// Guarantee of recipes/pubsub: Postponed messages.
func TestPartitionAtALimitIsReported(t *testing.T) {
	const messages = readMax + 100
	snooze := func(context.Context) error { return pubsub.Snooze(time.Minute) }
	fail := func(context.Context) error { return errors.New("down") }
	slow := func(ctx context.Context) error { return work(ctx, time.Minute) }
	cases := map[string]struct {
		first                 func(context.Context) error
		keys, batches, passed int
	}{
		"handled behind a snooze":       {first: snooze, keys: messages, passed: readMax - 1},
		"handled behind a failure":      {first: fail, keys: messages, passed: readMax - 1},
		"handled behind a long call":    {first: slow, keys: messages, passed: readMax - 1},
		"unfinished behind a snooze":    {first: snooze, keys: 2, passed: unfinishedMax - 1},
		"unfinished behind a failure":   {first: fail, keys: 2, passed: unfinishedMax - 1},
		"unfinished behind a long call": {first: slow, keys: 2, passed: unfinishedMax - 1},
		"snoozed batch":                 {first: snooze, keys: 2, batches: 10},
	}
	for name, tc := range testrun.Sample(cases, "handled behind a failure", "unfinished behind a snooze") {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				r.batches = tc.batches
				r.publishNumbers(messages, tc.keys)
				var called atomic.Bool
				r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
					if m.Value == "0" && !called.Swap(true) {
						return tc.first(ctx)
					}
					return nil
				}, backoffOf(time.Minute))
				time.Sleep(30 * time.Second)
				require.EqualValues(r, messages-tc.passed, r.lag().Messages)
				require.Equal(r, 1, r.lag().Blocked())
				require.Equal(r, 1, r.events.of("partition is blocked"))

				time.Sleep(33 * time.Second)
				require.Zero(r, r.lag().Messages)
				require.Zero(r, r.lag().Blocked())
				require.Equal(r, 1, r.events.of("partition is no longer blocked"))
			})
		})
	}
}

// cursor returns the stored cursor of the only partition, and how often it was written.
func (r *groupRig) cursor() (_ store.Cursor, writes int64) {
	res, err := r.client.Get(r.Context(), "", client.Prefix())
	require.NoError(r, err)
	i := slices.IndexFunc(res.KVs, func(kv client.KV) bool { return strings.Contains(kv.Key, "/cursor/") })
	cursor, err := store.ParseCursor(res.KVs[i].Value)
	require.NoError(r, err)
	return cursor, res.KVs[i].Version
}

func TestMessageBehindAWaitingOneWritesTheCursorOnce(t *testing.T) {
	const others = 5
	commit := func(ctx context.Context, m *pubsub.Msg[string]) error {
		return m.Tx(ctx, func(*client.Tx) error { return nil })
	}
	returns := func(err error) handlerFunc {
		return func(context.Context, *pubsub.Msg[string]) error { return err }
	}
	snooze := returns(pubsub.Snooze(time.Minute))
	slow := func(ctx context.Context, _ *pubsub.Msg[string]) error { return work(ctx, time.Minute) }
	cases := map[string]struct{ first, other handlerFunc }{
		"commit behind a snooze":    {first: snooze, other: commit},
		"commit behind a failure":   {first: returns(errors.New("down")), other: commit},
		"commit behind a long call": {first: slow, other: commit},
		"no commit behind a snooze": {first: snooze, other: returns(nil)},
	}
	for name, tc := range testrun.Sample(cases, "commit behind a failure") {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				r.publish("first", "v")
				var called atomic.Bool
				r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
					if !called.Swap(true) {
						return tc.first(ctx, m)
					}
					return tc.other(ctx, m)
				}, backoffOf(time.Minute))
				time.Sleep(5 * time.Second)
				_, before := r.cursor()
				for n := 1; n <= others; n++ {
					published := time.Now().UnixMilli()
					r.publish("other", "v")
					time.Sleep(time.Second)
					cursor, writes := r.cursor()
					require.EqualValues(r, n, writes-before)
					require.Len(r, cursor.Acked, n, "the next owner skips only the offsets that are listed")
					require.GreaterOrEqual(r, cursor.Succeeded, published)
				}
				waiting, _ := r.cursor()

				time.Sleep(2 * time.Minute)
				cursor, _ := r.cursor()
				require.Empty(r, cursor.Acked)
				require.Equal(r, waiting.Acked[others-1], cursor.After)
			})
		})
	}
}

func TestFailureAfterACommitKeepsTheTimeOfTheLastSuccess(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("failing", "v")
		r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
			if m.Key == "failing" {
				return errors.New("down")
			}
			return m.Tx(ctx, func(*client.Tx) error { return nil })
		}, backoffOf(time.Minute))
		time.Sleep(10 * time.Second)
		published := time.Now()
		r.publish("other", "v")
		time.Sleep(2 * time.Minute)
		cursor, _ := r.cursor()
		require.WithinDuration(r, published, time.UnixMilli(cursor.Succeeded), time.Second)
	})
}

func TestBacklogDoesNotCountAsBlocked(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("postponed", "v")
		r.publishNumbers(1000, 3)
		r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
			if m.Key == "postponed" {
				return pubsub.Snooze(time.Hour)
			}
			return work(ctx, 4*time.Second)
		})
		time.Sleep(30 * time.Second)
		require.Zero(r, r.lag().Blocked())
		require.Zero(r, r.events.of("blocked"))
	})
}

// Places in the window become free several times a second, and are taken at once.
//
// Guarantee of recipes/pubsub: Postponed messages.
func TestOverlappingSnoozesAreReportedOnce(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it snoozes 1,500 messages")
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publishNumbers(1500, 1500)
		var calls, total counts
		r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
			if calls.add(m.Key, 1) > 1 {
				return work(ctx, 200*time.Millisecond)
			}
			step := total.add("snoozes", 1) % 200
			return pubsub.Snooze(10*time.Second + time.Duration(step)*170*time.Millisecond)
		})
		for range 20 {
			time.Sleep(5 * time.Second)
			require.Equal(r, 1, r.lag().Blocked())
		}
		time.Sleep(3 * time.Minute)
		require.Zero(r, r.lag().Messages)
		require.Zero(r, r.lag().Blocked())
		require.Equal(r, 1, r.events.of("partition is blocked"))
		require.Equal(r, 1, r.events.of("partition is no longer blocked"))
	})
}

func TestBlockedEndsWhenOnlyABacklogIsLeft(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publishNumbers(1000, 1)
		var calls atomic.Int64
		r.join(func(ctx context.Context, _ *pubsub.Msg[string]) error {
			if n := calls.Add(1); n < 20 && n%4 == 1 { // five times, with three seconds of progress in between
				return pubsub.Snooze(5 * time.Second)
			}
			return work(ctx, time.Second)
		})
		for range 12 {
			time.Sleep(3 * time.Second)
			require.Equal(r, 1, r.lag().Blocked())
		}
		time.Sleep(30 * time.Second)
		require.Greater(r, r.lag().Messages, int64(unfinishedMax))
		require.Zero(r, r.lag().Blocked())
		require.Equal(r, 1, r.events.of("partition is blocked"))
	})
}

func TestSteadyProgressDoesNotCountAsBlocked(t *testing.T) {
	cases := map[string]struct {
		keys, slowKeys, snoozedKeys int
		call                        time.Duration
	}{
		"one key":                       {keys: 1, slowKeys: 1, call: 30 * time.Second},
		"one key that the others pass":  {keys: 20, slowKeys: 1, call: 4 * time.Second},
		"all slots busy":                {keys: 16, slowKeys: 16, call: 90 * time.Second},
		"all slots busy beside snoozes": {keys: 5000, slowKeys: 4800, snoozedKeys: 200, call: 4 * time.Second},
	}
	for name, tc := range testrun.Sample(cases, "one key", "all slots busy") {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				r.publishNumbers(5000, tc.keys)
				r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
					key, err := strconv.Atoi(m.Key)
					switch {
					case err != nil:
						return err
					case key < tc.snoozedKeys:
						return pubsub.Snooze(time.Hour)
					case key < tc.snoozedKeys+tc.slowKeys:
						return work(ctx, tc.call)
					}
					return nil
				}, pubsub.WithConcurrency(16))
				time.Sleep(2 * time.Minute)
				require.Zero(r, r.events.of("blocked"))
			})
		})
	}
}

func TestNewOwnerOfAFullWindowReachesItsLastMessage(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it fills a whole window")
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publishNumbers(readMax+1, readMax+1)
		first := r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			switch m.Value {
			case "0":
				return pubsub.Snooze(2 * time.Minute)
			case strconv.Itoa(readMax - 1):
				return pubsub.Snooze(30 * time.Second)
			}
			return nil
		})
		time.Sleep(5 * time.Second)
		r.kill(first)
		require.Zero(r, r.lag().Blocked(), "it has no owner")
		var calls atomic.Int64
		r.join(func(context.Context, *pubsub.Msg[string]) error {
			calls.Add(1)
			return nil
		})
		time.Sleep(time.Minute)
		require.EqualValues(r, 1, calls.Load())
		require.Equal(r, 1, r.lag().Blocked())
		time.Sleep(time.Minute)
		require.EqualValues(r, 3, calls.Load())
		require.Zero(r, r.lag().Messages)
	})
}

// The calls after a crash are marked, and after the second one the first message has a crash of its own.
//
// Guarantee of recipes/pubsub: Offset order.
func TestOneSlotKeepsTheOffsetOrderAfterCrashes(t *testing.T) {
	const messages = 300
	cases := []struct{ crashes, maxCrashes int }{{1, 1}, {1, 3}, {2, 3}}
	for _, tc := range testrun.Size(cases[2:], cases, cases) {
		t.Run(fmt.Sprint(tc.crashes, " of ", tc.maxCrashes), func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				r.publishNumbers(messages, 7)
				opts := []pubsub.RunOption{pubsub.WithConcurrency(1), pubsub.WithMaxCrashes(tc.maxCrashes)}
				for range tc.crashes {
					p := r.join(func(ctx context.Context, _ *pubsub.Msg[string]) error { return work(ctx, time.Hour) }, opts...)
					time.Sleep(time.Second)
					r.kill(p)
				}
				handled := make(chan string, messages)
				r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
					handled <- m.Value
					return nil
				}, opts...)
				for i := range messages {
					require.Equal(r, strconv.Itoa(i), <-handled)
				}
			})
		})
	}
}

// Partition 0 has a window of messages that are always due. The others have a backlog.
func TestPartitionsAndRetriesTakeTurnsForASlot(t *testing.T) {
	inGroupBubble(t, 3, func(r *groupRig) {
		r.publishNumbers(3000, 3000)
		var calls, firstCalls counts
		r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			time.Sleep(10 * time.Millisecond)
			if calls.add(m.Value, 1) == 1 {
				firstCalls.add(strconv.Itoa(m.Partition), 1)
			}
			if m.Partition == 0 {
				return pubsub.Snooze(time.Millisecond)
			}
			return nil
		}, pubsub.WithConcurrency(1))
		time.Sleep(8 * time.Second)
		for p := range 3 {
			require.InDelta(r, 200, firstCalls.of(strconv.Itoa(p)), 20, "partition %d", p)
		}
	})
}
