package pubsub_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// stick is a call that never succeeds. It returns when its context ends, unless it hangs.
func (r *groupRig) stick(ctx context.Context, hangs bool) error {
	if hangs {
		ctx = r.Context()
	}
	<-ctx.Done()
	return ctx.Err()
}

// awaitNoLag waits until every message is handled or buried.
func (r *groupRig) awaitNoLag(limit time.Duration) {
	for began := time.Now(); r.lag().Messages > 0; r.cluster.Elapse(time.Second) {
		require.Less(r, time.Since(began), limit, "%+v", r.lag())
	}
}

func (r *groupRig) busyMembers() (n int) {
	for _, m := range r.lag().Members {
		if m.Busy {
			n++
		}
	}
	return n
}

// The members that first get a message are the wedged ones. The last member is healthy.
//
// Guarantee of recipes/pubsub: Faulty consumers.
func TestWedgedMembersBuryNothing(t *testing.T) {
	t.Parallel()
	cases := []struct {
		wedged, attempts, concurrency, batches int
		keys                                   int // or 0 for one message without a key
		backoff                                time.Duration
	}{
		{wedged: 1, attempts: 1, concurrency: 16},
		{wedged: 3, attempts: 1, concurrency: 2, keys: 8},
		{wedged: 1, attempts: 1, concurrency: 1, keys: 8},
		{wedged: 1, attempts: 2, concurrency: 16, keys: 8},
		{wedged: 2, attempts: 2, concurrency: 1},
		{wedged: 2, attempts: 1, concurrency: 16, keys: 8, backoff: 40 * time.Second}, // which outlasts a rest
		{wedged: 3, attempts: 1, batches: 4, keys: 8},
	}
	for _, c := range testrun.Size(cases[:2], cases, cases) {
		for _, hangs := range []bool{false, true} {
			t.Run(fmt.Sprintf("%+v/hangs=%v", c, hangs), func(t *testing.T) {
				inGroupBubble(t, 4, func(r *groupRig) {
					r.batches = c.batches
					opts := []pubsub.RunOption{
						pubsub.WithTimeout(time.Second), pubsub.WithMaxAttempts(c.attempts), pubsub.WithConcurrency(max(c.concurrency, 1)), backoffOf(c.backoff),
					}
					var calls counts
					healthy := func(m *pubsub.Msg[string]) {
						if m.Value == "second" && calls.of(m.Key+" first") == 0 {
							calls.add("out of order", 1)
						}
						calls.add("handled "+m.Key+" "+m.Value, 1)
					}
					for range c.wedged + 1 {
						wedged := sync.OnceValue(func() bool { return calls.add("member", 1) <= c.wedged })
						r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
							if wedged() {
								return r.stick(ctx, hangs)
							}
							healthy(m)
							return nil
						}, opts...)
					}
					r.cluster.Elapse(time.Second)
					r.publish("", "alone")
					r.publishKeys(c.keys, "first")
					r.publishKeys(c.keys, "second")
					r.awaitNoLag(30*time.Second + 3*c.backoff)
					require.Empty(r, r.deadValues())
					require.Equal(r, 1+2*c.keys, calls.of("handled"))
					require.Zero(r, calls.of("out of order"))
					require.Positive(r, r.events.of("member rests"))
				})
			})
		}
	}
}

func TestPoisonMessageIsBuried(t *testing.T) {
	t.Parallel()
	cases := []struct {
		members, limit, attempts int
		traffic                  bool // calls succeed between the attempts
	}{
		{members: 3, limit: 5, attempts: 5},
		{members: 3, limit: 5, attempts: 5, traffic: true},
		{members: 1, limit: 1, attempts: 1},
		{members: 1, limit: 3, attempts: 3, traffic: true},
		{members: 2, limit: 20, attempts: 20},
		{members: 3, limit: 1, attempts: 3}, // each member may have been at fault
	}
	for _, c := range testrun.Size(cases[:2], cases, cases) {
		for _, hangs := range []bool{false, true} {
			t.Run(fmt.Sprintf("%+v/hangs=%v", c, hangs), func(t *testing.T) {
				inGroupBubble(t, 6, func(r *groupRig) {
					var calls counts
					for i := range c.members {
						r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
							calls.add(fmt.Sprint(m.Value, " in ", i), 1)
							if m.Value == "poison" {
								return r.stick(ctx, hangs)
							}
							return nil
						}, pubsub.WithTimeout(time.Second), pubsub.WithMaxAttempts(c.limit), pubsub.WithConcurrency(2), backoffOf(time.Second))
					}
					r.cluster.Elapse(time.Second)
					r.publish("bad", "poison", "after")
					published := 0
					for began := time.Now(); calls.of("after") == 0; r.cluster.Elapse(500 * time.Millisecond) {
						require.Less(r, time.Since(began), time.Duration(c.attempts)*5*time.Second)
						require.Equal(r, published, calls.of("other"))
						if c.traffic {
							r.publishKeys(12, "other")
							published += 12
							r.cluster.Elapse(500 * time.Millisecond)
						}
					}
					require.Equal(r, []string{"poison"}, r.deadValues())
					require.Equal(r, c.attempts, r.letters()[0].Msg.Attempt)
					if hangs {
						require.Equal(r, c.members, calls.of("poison"), "one call in each member")
					} else {
						require.Equal(r, c.attempts, calls.of("poison"))
					}
					r.cluster.Elapse(time.Minute)
					require.Zero(r, r.busyMembers())
					require.Equal(r, slices.Repeat([]int{6 / c.members}, c.members), r.shares())
				})
			})
		}
	}
}

// A member that owns nothing can have no success, so it must try again. It does so less and less often.
func TestRestsGrowUntilACallSucceeds(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 2, func(r *groupRig) {
		var repaired atomic.Bool
		opts := []pubsub.RunOption{pubsub.WithTimeout(time.Second), pubsub.WithMaxAttempts(1)}
		r.join(taking(0), opts...)
		r.join(func(ctx context.Context, _ *pubsub.Msg[string]) error {
			if repaired.Load() {
				return nil
			}
			return r.stick(ctx, false)
		}, opts...)
		traffic := func(d time.Duration) {
			for began := time.Now(); time.Since(began) < d; r.cluster.Elapse(5 * time.Second) {
				r.publishKeys(4, "v")
			}
		}
		traffic(200 * time.Second)
		require.Equal(r, 4, r.events.of("member rests"), "for 15, 30, 60 and 120 s")
		require.ElementsMatch(r, []int{0, 2}, r.shares())
		repaired.Store(true)
		traffic(time.Minute)
		require.Equal(r, 4, r.events.of("member has ended its rest"))
		require.Equal(r, []int{1, 1}, r.shares())
		require.Empty(r, r.deadValues())
	})
}

func TestOneTimeoutAmongSlowCallsMovesNoPartition(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 2, func(r *groupRig) {
		for range 2 {
			r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
				if m.Value == "unlucky" && m.Attempt == 1 {
					return r.stick(ctx, false)
				}
				return work(ctx, 2*time.Second)
			}, pubsub.WithTimeout(3*time.Second), pubsub.WithConcurrency(1))
		}
		r.cluster.Elapse(time.Second)
		r.publish("k", "unlucky")
		r.publishKeys(8, "v")
		r.awaitNoLag(time.Minute)
		require.Equal(r, 1, r.events.of("process retry"))
		require.Zero(r, r.events.of("member rests"))
	})
}

func TestAllMembersWorkAfterASharedOutage(t *testing.T) {
	t.Parallel()
	for _, members := range testrun.Size([]int{3}, []int{1, 3}, []int{1, 3}) {
		for _, hangs := range []bool{false, true} {
			inGroupBubble(t, 3, func(r *groupRig) {
				var calls counts
				outage, end := context.WithTimeout(r.Context(), time.Minute)
				defer end()
				for i := range members {
					r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
						if hangs {
							<-outage.Done()
						} else if outage.Err() == nil {
							return r.stick(ctx, false)
						}
						calls.add(fmt.Sprint(m.Value, " in ", i), 1)
						return ctx.Err()
					}, pubsub.WithTimeout(time.Second))
				}
				r.publishKeys(12, "during")
				<-outage.Done()
				r.awaitNoLag(40 * time.Second)
				require.Empty(r, r.deadValues())
				r.cluster.Elapse(2 * time.Minute)
				r.publishKeys(12, "after")
				r.awaitNoLag(2 * time.Second)
				for i := range members {
					require.Positive(r, calls.of(fmt.Sprint("after in ", i)))
				}
			})
		}
	}
}

// Attempts without a call take the timeout. With only their backoff, they would all fail while the first call hangs.
func TestShortHangBuriesNothing(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		outage, end := context.WithTimeout(r.Context(), 30*time.Second)
		defer end()
		r.join(func(ctx context.Context, _ *pubsub.Msg[string]) error {
			<-outage.Done()
			return ctx.Err()
		}, pubsub.WithTimeout(10*time.Second), pubsub.WithMaxAttempts(4), backoffOf(100*time.Millisecond))
		r.publish("k", "v")
		r.awaitNoLag(35 * time.Second)
		require.Empty(r, r.deadValues())
	})
}

// The peer has claimed both partitions for the member, because a message has timed out in the peer. The even assignment
// would give it the second one straight back.
func TestMemberRetriesInAPartitionThatAPeerHasClaimedForIt(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 2, func(r *groupRig) {
		ctx := r.Context()
		topicKeys := store.KeysOf("t")
		keys := topicKeys.Group("g")
		put := func(key, value string) {
			_, err := r.client.Put(ctx, key, []byte(value))
			require.NoError(r, err)
		}
		require.NoError(r, r.group.Seek(ctx, pubsub.Earliest()))
		put(keys.Members+"peer", `{"process":"host/1","run":"r","adopts":true,"abandoned":1,"hanging":{"1.0":1}}`)
		put(keys.Owner(0), "peer")
		put(keys.Owner(1), "peer")
		var calls counts
		r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			calls.add(fmt.Sprint("attempt ", m.Attempt, ", crashes ", m.Crashes), 1)
			return nil
		})
		r.publishKeys(8, "v")
		var failed *pubsub.Msg[string]
		for m, err := range r.topic.Retained(ctx, pubsub.Earliest()) {
			require.NoError(r, err)
			if m.Partition == 1 {
				failed = m
			}
		}
		put(keys.Cursor(1), fmt.Sprintf(`{"after":"0.0","failures":{"%[1]v":1},"timed_out_in":{"%[1]v":["6c09ff9d"]}}`, failed.Offset))
		r.cluster.Elapse(time.Second)
		members, err := r.client.Get(ctx, keys.Members, client.Prefix())
		require.NoError(r, err)
		own := members.KVs[0] // a UUID sorts before "peer"
		require.Contains(r, string(own.Value), `"adopts":true`)
		put(keys.Owner(0), own.Key[len(keys.Members):])
		put(keys.Owner(1), own.Key[len(keys.Members):])

		r.cluster.Elapse(time.Second)
		require.Equal(r, 1, calls.of("attempt 2, crashes 0"))
		require.Zero(r, r.lag().Messages)
		r.cluster.Elapse(time.Minute)
		require.Equal(r, []int{1, 0}, r.shares())
	})
}
