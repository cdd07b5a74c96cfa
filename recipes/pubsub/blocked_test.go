package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

var errDatabase = errors.New("database is down")

// journal has the values that handlers have handled.
type journal struct {
	mu     sync.Mutex // protects values
	values []string
}

func (j *journal) add(value string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.values = append(j.values, value)
}

func (j *journal) all() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.values)
}

// handler passes the value "bad" to bad, and handles the others.
func (j *journal) handler(bad handlerFunc) handlerFunc {
	return func(ctx context.Context, m *pubsub.Msg[string]) error {
		if m.Value == "bad" {
			return bad(ctx, m)
		}
		j.add(m.Value)
		return nil
	}
}

func failWith(err error) handlerFunc {
	return func(context.Context, *pubsub.Msg[string]) error { return err }
}

// publishBad publishes the value "bad", and "next" with the same key.
func (r *groupRig) publishBad(key string) pubsub.Offset {
	offset, err := r.topic.Publish(r.Context(), "bad", pubsub.Key(key))
	require.NoError(r, err)
	r.publish(key, "next")
	return offset
}

func (r *groupRig) blockedKeys() []pubsub.BlockedKey {
	lag, _, err := r.group.EstimateLag(r.Context())
	require.NoError(r, err)
	require.Len(r, lag.BlockedKeys, min(lag.BlockedKeyCount, 20))
	return lag.BlockedKeys
}

func (p *process) stopAndWait() {
	p.stop()
	<-p.done
}

// Guarantee of docs/guarantees.md: Message keys.
// Guarantee of recipes/pubsub: Key order.
func TestFailedAttemptsBuryNoMessageWithAKey(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fail             func(ctx context.Context, repaired <-chan struct{}) error
		members, batches int
	}{
		"error":   {fail: func(context.Context, <-chan struct{}) error { return errDatabase }, members: 1},
		"batches": {fail: func(context.Context, <-chan struct{}) error { return errDatabase }, members: 1, batches: 8},
		"panic":   {fail: func(context.Context, <-chan struct{}) error { panic(errDatabase) }, members: 1},
		"Retry":   {fail: func(context.Context, <-chan struct{}) error { return pubsub.Retry(errDatabase, time.Second) }, members: 1},
		"timeout": {fail: func(ctx context.Context, _ <-chan struct{}) error { return work(ctx, time.Hour) }, members: 2},
		"hang":    {fail: func(_ context.Context, repaired <-chan struct{}) error { <-repaired; return errDatabase }, members: 2},
	} {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 2, func(r *groupRig) {
				r.batches = c.batches
				offset := r.publishBad("k")
				var handled journal
				outage, repair := context.WithCancel(r.Context())
				defer repair()
				for range c.members {
					r.join(handled.handler(func(ctx context.Context, m *pubsub.Msg[string]) error {
						if outage.Err() == nil {
							return c.fail(ctx, outage.Done())
						}
						handled.add(m.Value)
						return nil
					}), pubsub.WithTimeout(time.Second), backoffOf(time.Second))
				}
				r.cluster.Elapse(3 * time.Minute)
				blocked := r.blockedKeys()
				require.Len(r, blocked, 1)
				require.Equal(r, offset, blocked[0].Offset)
				require.Greater(r, blocked[0].Attempts, 30)
				require.Positive(r, r.events.of("key is blocked"))

				repair()
				r.cluster.Elapse(10 * time.Second)
				require.Equal(r, []string{"bad", "next"}, handled.all())
				require.Empty(r, r.letters())
				require.Empty(r, r.blockedKeys())
			})
		})
	}
}

func TestLimitsThatStillBury(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		key      string
		err      error
		opts     []pubsub.RunOption
		attempts int
	}{
		"no key":          {err: errDatabase, attempts: 20},
		"Discard":         {key: "k", err: pubsub.Discard(errDatabase), attempts: 1},
		"WithMaxAttempts": {key: "k", err: errDatabase, opts: []pubsub.RunOption{pubsub.WithMaxAttempts(20)}, attempts: 20},
	} {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				r.publish(c.key, "bad")
				r.join(failWith(c.err), c.opts...)
				r.cluster.Elapse(90 * time.Second)
				require.Equal(r, name == "WithMaxAttempts", len(r.blockedKeys()) == 1, "only a key is blocked, whatever its limit")
				r.cluster.Elapse(5 * time.Minute)
				require.Len(r, r.letters(), 1)
				require.Equal(r, c.attempts, r.letters()[0].Msg.Attempt)
				require.Empty(r, r.blockedKeys())
			})
		})
	}
}

// The only attempt is made by the first process, and the others live for 10 s each.
//
// Guarantee of recipes/pubsub: Blocked keys.
func TestBlockedKeyOutlastsItsConsumers(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		offset := r.publishBad("customer 3")
		var handled journal
		began := time.Now()
		for i := range 12 {
			p := r.join(handled.handler(failWith(pubsub.Retry(errDatabase, time.Hour))))
			r.publish("other", "fine")
			r.cluster.Elapse(10 * time.Second)
			if i%2 == 0 {
				r.kill(p)
			}
			p.stopAndWait()
			if time.Since(began) < time.Minute {
				require.Empty(r, r.blockedKeys())
				require.Zero(r, r.events.of("key is blocked"))
			} else if i > 5 {
				require.Len(r, r.blockedKeys(), 1)
			}
		}
		require.Len(r, handled.all(), 12)
		blocked := r.blockedKeys()[0]
		require.WithinDuration(r, began, blocked.Since, time.Second)
		require.Equal(r, pubsub.BlockedKey{Key: "customer 3", Offset: offset, Attempts: 1, Error: errDatabase.Error(), Since: blocked.Since}, blocked)
		for _, text := range []string{`key="customer 3" attempts=1`, `error="database is down" partition=0`, `"latchkey topic bury t g ` + offset.String()} {
			require.Positive(r, r.events.of(text), text)
		}
		require.NoError(r, r.group.Seek(r.Context(), pubsub.Latest()))
		require.Empty(r, r.blockedKeys())
	})
}

func TestBlockedKeyIsLoggedWithoutItsPayload(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		numbers, err := pubsub.Open[int](r.Context(), r.client, "t")
		require.NoError(r, err)
		_, err = numbers.Publish(r.Context(), 4711, pubsub.Key("k"))
		require.NoError(r, err)
		r.join(failWith(nil))
		r.cluster.Elapse(15 * time.Minute)
		require.Contains(r, r.blockedKeys()[0].Error, "unmarshal")
		require.Equal(r, 2, r.events.of("key is blocked"), "after one minute, and ten minutes later")
		require.Zero(r, r.events.of("unmarshal"))
	})
}

// Guarantee of recipes/pubsub: Blocked keys.
func TestKeyIsBlockedSoonerNearTheRetention(t *testing.T) {
	t.Parallel()
	for _, retention := range []pubsub.Retention{{Age: 100 * time.Second}, {Messages: 100}, {Bytes: 100 * 1350}} {
		t.Run(retention.String(), func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				require.NoError(r, r.topic.SetRetention(r.Context(), retention))
				r.publish("k", "bad")
				var handled journal
				r.join(handled.handler(failWith(errDatabase)))
				publishFor := func(seconds int) {
					for range seconds {
						r.publish("other", strings.Repeat("x", 1000))
						r.cluster.Elapse(time.Second)
					}
				}
				publishFor(20)
				require.Empty(r, r.blockedKeys())
				publishFor(20)
				require.Len(r, r.blockedKeys(), 1)
				publishFor(100)
				require.EqualValues(r, 1, r.lag().Trimmed)
				require.Empty(r, r.blockedKeys())

				r.publish("k", "next")
				r.cluster.Elapse(31 * time.Second)
				require.Contains(r, handled.all(), "next", "the key does not wait for a trimmed message")
				require.Empty(r, r.letters())
			})
		})
	}
}

// The consumer has the trimmed messages in memory, but Lag cannot report one of those.
//
// Guarantee of recipes/pubsub: Blocked keys.
func TestKeyStaysBlockedWhileItsMessagesAreTrimmed(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		require.NoError(r, r.topic.SetRetention(r.Context(), pubsub.Retention{Age: 2 * time.Minute}))
		r.join(failWith(errDatabase), backoffOf(time.Second))
		for range 10 {
			r.publish("k", "bad")
			r.cluster.Elapse(15 * time.Second)
		}
		reported := 0
		for range 10 {
			r.publish("k", "bad")
			r.cluster.Elapse(15 * time.Second)
			reported += len(r.blockedKeys())
		}
		require.Positive(r, r.lag().Trimmed)
		require.Greater(r, reported, 5, "the report pauses only between a trim and the next attempt")
	})
}

func TestManyBlockedKeys(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		key := func(i int) string { return fmt.Sprintf("%03d", i) + strings.Repeat("é", 500) }
		p := r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			return pubsub.Retry(errors.New(m.Key), time.Hour)
		})
		for i := range 300 {
			r.publish(key(i), "bad")
			r.cluster.Elapse(time.Millisecond)
		}
		r.cluster.Elapse(150 * time.Second)
		require.Equal(r, 256, r.lag().BlockedKeyCount)
		require.Equal(r, 20, r.events.of("key is blocked"), "ten in each minute")
		cursor, err := r.client.GetOne(r.Context(), "topic/t:group/g/cursor/00")
		require.NoError(r, err)
		require.Less(r, len(cursor.Value), 32<<10)

		p.stopAndWait()
		for i, k := range r.blockedKeys() {
			require.Equal(r, key(i)[:127], k.Key)
			require.Equal(r, key(i)[:255], k.Error)
			require.NoError(r, r.group.Bury(r.Context(), k.Offset))
		}
		require.Equal(r, 236, r.lag().BlockedKeyCount)
		require.Equal(r, key(20)[:127], r.blockedKeys()[0].Key, "the cursor did not have this key")
	})
}

// Guarantee of recipes/pubsub: Burials.
func TestBuryStopsTheMessagesCall(t *testing.T) {
	t.Parallel()
	const stopTime = 2 * time.Second
	forever := func(r *groupRig) error { <-r.Context().Done(); return nil }
	for name, c := range map[string]struct {
		call    func(context.Context, *groupRig, *pubsub.Msg[string]) error
		batches int
		takes   time.Duration // from Bury until the key goes on
	}{
		"backoff": {call: func(context.Context, *groupRig, *pubsub.Msg[string]) error { return pubsub.Retry(nil, time.Hour) }},
		"batches": {call: func(ctx context.Context, _ *groupRig, _ *pubsub.Msg[string]) error { return work(ctx, time.Hour) }, batches: 8},
		"hangs":   {call: func(_ context.Context, r *groupRig, _ *pubsub.Msg[string]) error { return forever(r) }, takes: stopTime},
		"stopping": {call: func(ctx context.Context, r *groupRig, m *pubsub.Msg[string]) error {
			<-ctx.Done()
			r.cluster.Elapse(time.Second)
			return m.Tx(r.Context(), func(tx *client.Tx) error { tx.Put("effect", nil); return nil })
		}, takes: time.Second},
		"hangs in Tx": {call: func(ctx context.Context, r *groupRig, m *pubsub.Msg[string]) error {
			return m.Tx(ctx, func(*client.Tx) error { return forever(r) })
		}, takes: stopTime},
	} {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				r.batches = c.batches
				offset := r.publishBad("k")
				var handled journal
				r.join(handled.handler(func(ctx context.Context, m *pubsub.Msg[string]) error { return c.call(ctx, r, m) }))
				r.cluster.Elapse(time.Second)
				require.NoError(r, r.group.Bury(r.Context(), offset))
				if c.takes > 0 {
					r.cluster.Elapse(c.takes - 100*time.Millisecond)
					require.Empty(r, handled.all())
				}
				r.cluster.Elapse(300 * time.Millisecond)
				require.Equal(r, []string{"next"}, handled.all())
				require.Equal(r, []string{"bad"}, r.deadValues())
				require.Zero(r, r.lag().Messages)
				_, err := r.client.GetOne(r.Context(), "effect")
				require.ErrorIs(r, err, client.ErrNotFound)
			})
		})
	}
}

// Successes are stored only every 50 ms, so each Bury replaces a cursor that lacks some.
//
// Guarantee of recipes/pubsub: Burials.
func TestBuryRepeatsNoOtherMessage(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		var offsets []pubsub.Offset
		for i := range 6 {
			offset, err := r.topic.Publish(r.Context(), "bad", pubsub.Key(fmt.Sprint(i)))
			require.NoError(r, err)
			offsets = append(offsets, offset)
		}
		var want []string
		for i := range 200 {
			want = append(want, fmt.Sprint(i))
		}
		r.publish("busy", want...)
		var handled journal
		var blamed atomic.Int64
		h := handled.handler(failWith(errDatabase))
		r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
			if m.Key == "busy" {
				blamed.Add(int64(m.Attempt - 1))
			}
			if err := work(ctx, 7*time.Millisecond); err != nil {
				return err
			}
			return h(ctx, m)
		})
		for pair := range slices.Chunk(offsets, 2) {
			r.cluster.Elapse(230 * time.Millisecond)
			for _, offset := range pair {
				require.NoError(r, r.group.Bury(r.Context(), offset))
			}
		}
		r.cluster.Elapse(5 * time.Second)
		require.Equal(r, want, handled.all())
		require.Zero(r, blamed.Load())
		require.Len(r, r.letters(), len(offsets))
		require.Zero(r, r.lag().Failing)
	})
}

// The owner sees both changes of the cursor at once, and must not continue from its own progress.
func TestBuryAfterASeekKeepsTheSeek(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("k", "first")
		offset := r.publishBad("k")
		var handled journal
		p := r.join(handled.handler(failWith(errDatabase)))
		r.cluster.Elapse(time.Second)
		p.cut(time.Second)
		require.NoError(r, r.group.Seek(r.Context(), pubsub.Earliest()))
		require.NoError(r, r.group.Bury(r.Context(), offset))
		r.cluster.Elapse(5 * time.Second)
		require.Equal(r, []string{"first", "first", "next"}, handled.all())
	})
}
