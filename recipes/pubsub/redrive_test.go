package pubsub_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

type letter = pubsub.DeadLetter[string]

// buryAll makes dead letters of n new messages, leaves the group stopped, and gives the topic limits.
func (r *groupRig) buryAll(n int, value string, limits pubsub.Retention) []*letter {
	r.publishKeys(n, value)
	p := r.join(func(context.Context, *pubsub.Msg[string]) error { return pubsub.Discard(nil) })
	r.cluster.Elapse(time.Second)
	p.stop()
	<-p.done
	require.NoError(r, r.open(p.Client).SetRetention(r.Context(), limits)) // r.topic has not seen the limits
	letters := r.letters()
	require.Len(r, letters, n)
	return letters
}

// redriveUntilRefused returns how many letters were redriven. None of those may have waited.
func (r *groupRig) redriveUntilRefused(letters []*letter) int {
	for i, l := range letters {
		began := time.Now()
		err := r.group.Redrive(r.Context(), l)
		if err == nil {
			require.Zero(r, time.Since(began).Truncate(10*time.Millisecond))
			continue
		}
		require.ErrorIs(r, err, context.DeadlineExceeded)
		require.NotErrorIs(r, err, client.ErrUncertain)
		require.ErrorContains(r, err, "let the group catch up or raise the limit")
		require.Equal(r, r.client.RequestTimeout(), time.Since(began))
		return i
	}
	return len(letters)
}

// lostByTrim makes an exact pass, and returns how many messages the group has lost.
func (r *groupRig) lostByTrim() int64 {
	_, err := r.topic.Trim(r.Context())
	require.NoError(r, err)
	return r.lag().Trimmed
}

// Guarantee of recipes/pubsub: Redrives.
func TestRedriveFillsALimitAndNoMore(t *testing.T) {
	cases := map[string]pubsub.Retention{
		"messages": {Messages: 12},
		"bytes":    {Bytes: 16 << 10},
		"both":     {Messages: 1000, Bytes: 16 << 10, Age: time.Hour},
	}
	for name, limits := range testrun.Sample(cases, "both") {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 4, func(r *groupRig) {
				value := strings.Repeat("x", 1000)
				letters := r.buryAll(20, value, limits) // the topic is full of handled messages
				n := r.redriveUntilRefused(letters)
				require.Len(r, r.letters(), 20-n)
				require.EqualValues(r, n, r.lag().Messages)
				require.Zero(r, r.lostByTrim())

				r.publish("k", value+value[:160]) // as large as a copy
				require.EqualValues(r, 1, r.lostByTrim(), "the refused copy did not fit")
			})
		})
	}
}

func TestRedriveLeavesAMarginWhileOthersPublish(t *testing.T) {
	for name, limits := range map[string]pubsub.Retention{"messages": {Messages: 32}, "bytes": {Bytes: 44 << 10}} {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 4, func(r *groupRig) {
				value := strings.Repeat("x", 1000)
				letters := r.buryAll(40, value, limits)
				require.Equal(r, 1, r.redriveUntilRefused(letters[:1]))
				r.publish("live", value)
				require.InDelta(r, 26, r.redriveUntilRefused(letters[1:]), 1, "copies fill seven eighths")

				r.publish("live", value, value, value, value)
				require.Zero(r, r.lostByTrim())
			})
		})
	}
}

// A margin that came all at once would stop a redrive until a slow group has worked it off.
func TestRedrivesMarginGrowsWithEachCopy(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		letters := r.buryAll(64, "dead", pubsub.Retention{Messages: 64})
		require.Equal(r, 50, r.redriveUntilRefused(letters[:50]))
		r.publishKeys(8, "live")
		require.Equal(r, 3, r.redriveUntilRefused(letters[50:]), "copies and the margin share the room for 6")
	})
}

// distantGroup returns the group through a new client, each of whose requests takes a round trip.
func (r *groupRig) distantGroup(roundTrip time.Duration) *pubsub.Group[string] {
	c, _ := r.cluster.ClientWith(conformance.Intercept(func(ctx context.Context, _, _ any, send func() error) error {
		backoff.Sleep(ctx, roundTrip)
		return send()
	}))
	return r.open(c).Group("g")
}

func TestFirstRedriveOfAClientTakesFewRoundTrips(t *testing.T) {
	const roundTrip = 50 * time.Millisecond
	cases := map[int]int{60: 0, 8: 5000}
	for partitions, backlog := range testrun.Sample(cases, 60) {
		t.Run(fmt.Sprint(partitions), func(t *testing.T) {
			inGroupBubble(t, partitions, func(r *groupRig) {
				letters := r.buryAll(1, "dead", pubsub.Retention{Bytes: 1 << 30})
				r.publishKeys(backlog, "new")
				r.lostByTrim() // counts the backlog
				time.Sleep(time.Minute)
				r.publish("k", "new") // makes a pass, so that the copy does not wait for one
				g := r.distantGroup(roundTrip)
				began := time.Now()
				require.NoError(r, g.Redrive(r.Context(), letters[0]))
				require.Less(r, time.Since(began), 16*roundTrip)
			})
		})
	}
}

func TestRedriveCountsExactlyNearTheLimit(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		letters := r.buryAll(10, "dead", pubsub.Retention{Messages: 128})
		r.publishKeys(122, "new")
		require.Zero(r, r.lostByTrim()) // one segment now has both handled and unhandled messages
		require.Equal(r, 6, r.redriveUntilRefused(letters))
		require.Zero(r, r.lostByTrim())
	})
}

func TestConcurrentRedrivesShareTheirReads(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		letters := r.buryAll(100, "dead", pubsub.Retention{Bytes: 1 << 30})
		g := r.distantGroup(100 * time.Millisecond) // one read for each call would take two request timeouts
		var wg sync.WaitGroup
		for _, l := range letters {
			wg.Go(func() { assert.NoError(r, g.Redrive(r.Context(), l)) })
		}
		wg.Wait()
	})
}

// Guarantee of recipes/pubsub: Redrives.
func TestRedriveCountsWhatFollowsTheOldestUnhandledMessage(t *testing.T) {
	inGroupBubble(t, 4, func(r *groupRig) {
		letters := r.buryAll(5, "dead", pubsub.Retention{Messages: 11}) // 10, and the publishers' margin
		r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			if m.Value == "stuck" {
				return pubsub.Snooze(time.Hour)
			}
			return nil
		})
		require.Equal(r, 1, r.redriveUntilRefused(letters[:1]))
		r.publish("stuck", "stuck")
		r.publishKeys(7, "handled")
		time.Sleep(time.Second)
		require.EqualValues(r, 1, r.lag().Messages)
		require.Equal(r, 2, r.redriveUntilRefused(letters[1:]))
		require.Zero(r, r.lostByTrim())
	})
}

func TestRedriveFollowsSeeksLimitsAndTrimming(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		ctx, operator := r.Context(), r.open(r.cluster.Client())
		letters := r.buryAll(8, "dead", pubsub.Retention{Messages: 8})
		require.Equal(r, 1, r.redriveUntilRefused(letters[:1]))
		require.NoError(r, operator.Group("g").Seek(ctx, pubsub.Earliest()))
		require.Zero(r, r.redriveUntilRefused(letters[1:]), "the replay fills the topic")

		const limit = 311 // 310, and the publishers' margin
		require.NoError(r, operator.SetRetention(ctx, pubsub.Retention{Messages: limit}))
		for range 300 { // more than one read returns
			_, err := operator.Publish(ctx, "new")
			require.NoError(r, err)
		}
		require.Equal(r, 310-int(r.lag().Messages), r.redriveUntilRefused(letters[1:]))

		require.NoError(r, operator.SetRetention(ctx, pubsub.Retention{Messages: limit, Age: time.Second}))
		r.lostByTrim()
		time.Sleep(5 * time.Second)
		r.lostByTrim()
		require.Zero(r, r.lag().Messages)
		letters = r.letters()
		require.Equal(r, len(letters), r.redriveUntilRefused(letters), "expired messages take no room")
	})
}

func TestRedriveCountsAMessageWithAnOldID(t *testing.T) {
	inGroupBubble(t, 60, func(r *groupRig) {
		letters := r.buryAll(6, "dead", pubsub.Retention{Messages: 6})
		require.Equal(r, 1, r.redriveUntilRefused(letters[:1]))
		idle := r.open(r.cluster.Client())
		for range 200 {
			_, err := r.client.Put(r.Context(), "other", nil)
			require.NoError(r, err)
		}
		require.Equal(r, 3, r.redriveUntilRefused(letters[1:4]))
		_, err := idle.Publish(r.Context(), "its publisher has not seen the last revisions")
		require.NoError(r, err)
		require.Equal(r, 1, r.redriveUntilRefused(letters[4:]))
		require.Zero(r, r.lostByTrim())
	})
}

func TestLetterAboveTheLimitIsRedrivenAlone(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		letters := r.buryAll(2, strings.Repeat("x", 4000), pubsub.Retention{Bytes: 1000})
		require.Equal(r, 1, r.redriveUntilRefused(letters))
		require.Zero(r, r.lostByTrim())

		ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		done := make(chan error)
		go func() { done <- r.group.Redrive(ctx, letters[1]) }()
		time.Sleep(30 * time.Second)
		r.join(func(context.Context, *pubsub.Msg[string]) error { return nil })
		require.NoError(r, <-done, "it waits until its own deadline")
	})
}

func TestRedriveChecksTheRoomInAFullPrefix(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		letters := r.buryAll(6, "dead", pubsub.Retention{Messages: 4})
		require.NoError(r, r.client.SetQuota(r.Context(), "topic/", 1<<20))
		var err error
		for i := 0; err == nil && i < 2000; i++ {
			_, err = r.client.Put(r.Context(), fmt.Sprint("topic/other:", i), make([]byte, 2000))
		}
		require.ErrorIs(r, err, client.ErrNoSpace)
		require.Equal(r, 4, r.redriveUntilRefused(letters))
	})
}

// redriveAtOnce redrives each letter in a goroutine of its own, through three clients, and returns how many succeeded.
func (r *groupRig) redriveAtOnce(letters []*letter, timeout time.Duration) int {
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	groups := []*pubsub.Group[string]{r.group, r.open(r.cluster.Client()).Group("g"), r.open(r.cluster.Client()).Group("g")}
	var redriven atomic.Int64
	var wg sync.WaitGroup
	for i, l := range letters {
		wg.Go(func() {
			err := groups[i%len(groups)].Redrive(ctx, l)
			if err == nil {
				redriven.Add(1)
			} else {
				assert.ErrorContains(r, err, "no room")
			}
		})
	}
	wg.Wait()
	return int(redriven.Load())
}

// Guarantee of recipes/pubsub: Redrives.
func TestConcurrentRedrivesShareTheRoom(t *testing.T) {
	cases := map[string]pubsub.Retention{"messages": {Messages: 12}, "bytes": {Bytes: 16 << 10}}
	for name, limits := range testrun.Sample(cases, "messages") {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 4, func(r *groupRig) {
				letters := r.buryAll(30, strings.Repeat("x", 1000), limits)
				require.Equal(r, 1, r.redriveUntilRefused(letters[:1]))
				require.Equal(r, 11, r.redriveAtOnce(letters[1:], time.Second))
				require.Len(r, r.letters(), 18)
				require.Zero(r, r.lostByTrim())
			})
		})
	}
}

func TestRedriveKeepsPaceWithASlowGroup(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		const n = 60
		letters := r.buryAll(n, "dead", pubsub.Retention{Messages: 8})
		var handled counts
		r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
			handled.add(m.Key, 1)
			return work(ctx, 200*time.Millisecond)
		}, pubsub.WithConcurrency(1))
		began := time.Now()
		for _, l := range letters {
			require.NoError(r, r.group.Redrive(r.Context(), l))
		}
		require.Less(r, time.Since(began), n*200*time.Millisecond)
		require.Zero(r, r.lostByTrim())
		time.Sleep(2 * time.Second)
		require.Equal(r, n, handled.of("key"))
	})
}

func TestCostOfARedriveDoesNotGrowWithTheBacklog(t *testing.T) {
	cases := []struct {
		limits          pubsub.Retention
		others, backlog int   // stopped consumers of each kind, and the messages that they need
		requests, keys  int64 // for each letter
	}{
		{pubsub.Retention{}, 1, 10, 2, 1},
		{pubsub.Retention{Age: time.Hour}, 1, 10, 2, 1},
		{pubsub.Retention{Bytes: 1 << 30}, 0, 0, 3, 8},
		{pubsub.Retention{Bytes: 1 << 30}, 70, 300, 3, 8}, // more consumers than a transaction has operations
		{pubsub.Retention{Messages: 400}, 1, 300, 3, 8},
	}
	for _, c := range testrun.Size(cases[2:], cases, cases) {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			inGroupBubble(t, 2, func(r *groupRig) {
				const warmUp, n = 10, 40
				letters := r.buryAll(warmUp+n, "dead", c.limits)
				for i := range c.others {
					for _, kind := range otherConsumers {
						kind.catchUp(r, fmt.Sprint("other", i))
					}
				}
				r.publishKeys(c.backlog, "new")
				var traffic fixture.Traffic
				counted, _ := r.cluster.ClientWith(traffic.Config())
				r.group = r.open(counted).Group("g")
				require.Equal(r, warmUp, r.redriveUntilRefused(letters[:warmUp]))
				views := []*pubsub.Group[string]{r.group, r.open(counted).Group("g")}
				requests, keys := traffic.Requests.Load(), traffic.Keys.Load()
				for i, l := range letters[warmUp:] {
					require.NoError(r, views[i%2].Redrive(r.Context(), l))
				}
				require.Equal(r, c.requests, (traffic.Requests.Load()-requests)/n)
				require.LessOrEqual(r, (traffic.Keys.Load()-keys)/n, c.keys)
			})
		})
	}
}
