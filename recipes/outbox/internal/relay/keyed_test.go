package relay_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// keyedRig is a rig for rows that replace and cancel jobs.
type keyedRig struct {
	*rig
	queue *queue.Queue[[]byte]
}

func withKeys(t *testing.T, test func(*testing.T, keyedRig)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t, openQueue)
		test(t, keyedRig{rig: r, queue: r.jobs()})
	})
}

func (r keyedRig) enqueue(payload, key string, opts ...queue.EnqueueOption) {
	insertValue(r.rig, portable.Of(r.queue), payload, append(opts, queue.Unique(key))...)
}

func (r keyedRig) cancel(key string) { r.table.insert(portable.Cancellation(key).Data) }

// send enqueues a job without the outbox.
func (r keyedRig) send(payload, key string) queue.ID {
	id, err := r.queue.Enqueue(r.t.Context(), []byte(payload), queue.Unique(key))
	require.NoError(r.t, err)
	return id
}

func (r keyedRig) payloads(state queue.State) (payloads []string) {
	for job, err := range r.queue.Items(r.t.Context(), queue.Filter{State: state}) {
		require.NoError(r.t, err)
		payloads = append(payloads, string(job.Payload))
	}
	return payloads
}

// keyedModel applies rows one by one.
type keyedModel struct {
	holders            map[string]string // payloads by key
	replaced, canceled []string
}

// addRandomRow inserts a row, and applies it to the model.
func (r keyedRig) addRandomRow(random *rand.Rand, m *keyedModel, payload string) {
	key := strconv.Itoa(random.IntN(6))
	holder, held := m.holders[key]
	delay := queue.Delay(time.Duration(random.IntN(2)) * time.Hour)
	switch random.IntN(3) {
	case 0:
		r.enqueue(payload, key, delay)
		if !held {
			m.holders[key] = payload
		}
	case 1:
		r.enqueue(payload, key, delay, queue.Replace())
		m.holders[key] = payload
		if held {
			m.replaced = append(m.replaced, holder)
		}
	default:
		r.cancel(key)
		delete(m.holders, key)
		if held {
			m.canceled = append(m.canceled, holder)
		}
	}
}

// lossy returns a probe that delays each step, and loses some requests and responses.
func lossy(seed uint64) probe {
	var mu bubble.Mutex // a relay's client also has requests in the background
	random := rand.New(rand.NewPCG(seed, 1))
	return func(string) error {
		mu.Lock()
		defer mu.Unlock()
		bubble.Sleep(time.Duration(random.IntN(3)) * time.Millisecond)
		if random.IntN(40) == 0 {
			return errInjected
		}
		return nil
	}
}

// The record of finished jobs shows the effect of each row, and not only that of a key's last one.
//
// Guarantee of recipes/outbox: Changes of a key.
func TestRowsChangeAKeyInTheirOrderAndOnce(t *testing.T) {
	for seed := range uint64(testrun.Size(2, 10, 50)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withKeys(t, func(t *testing.T, r keyedRig) {
				require.NoError(t, r.queue.KeepFinished(t.Context(), 24*time.Hour, 1000))
				random := rand.New(rand.NewPCG(seed, 0))
				m := &keyedModel{holders: make(map[string]string)}
				r.start(lossy(2 * seed))
				r.start(lossy(2*seed + 1))
				for i := range 90 {
					r.addRandomRow(random, m, strconv.Itoa(i))
					if random.IntN(15) == 0 {
						bubble.Sleep(500 * time.Millisecond)
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				require.NoError(t, r.table.awaitDrained(ctx), "rows wait; the log has:\n%s", &r.log)
				require.ElementsMatch(t, slices.Collect(maps.Values(m.holders)), r.destination.stored())
				require.ElementsMatch(t, m.replaced, r.payloads(queue.Replaced))
				require.ElementsMatch(t, m.canceled, r.payloads(queue.Canceled))
			})
		})
	}
}

// Guarantee of recipes/outbox: Changes of a key.
func TestAnExpiredReplacementStillCancels(t *testing.T) {
	withKeys(t, func(t *testing.T, r keyedRig) {
		r.send("relayed", "a")
		r.enqueue("expires", "a", queue.Replace(), queue.TTL(time.Second))
		r.enqueue("waits", "b")
		r.enqueue("expires", "b", queue.Replace(), queue.TTL(time.Second))
		r.enqueue("follows", "b")
		r.enqueue("expires without Replace", "b", queue.TTL(time.Second))
		bubble.Sleep(time.Second)
		r.want = []string{"follows"}
		r.start(nil)
		r.requireDrained()
		require.EqualValues(t, 3, r.drops.Load())
	})
}

func TestRowsForManyKeysWithLettersFitIntoRounds(t *testing.T) {
	withKeys(t, func(t *testing.T, r keyedRig) {
		const keys = 50
		require.NoError(t, r.queue.KeepFinished(t.Context(), time.Hour, 1000))
		for range 8 {
			require.NoError(t, r.queue.Bury(t.Context(), r.send("dead", "0")))
			require.NoError(t, r.queue.Bury(t.Context(), r.send("dead", "25")))
		}
		for i := range keys {
			key := strconv.Itoa(i)
			r.send("old", key)
			if i < keys/2 {
				r.enqueue(key, key, queue.Replace())
				r.want = append(r.want, key)
			} else {
				r.cancel(key)
			}
		}
		commits := 0
		p := r.start(func(point string) error {
			if point == "before Commit" {
				commits++
			}
			return nil
		})
		r.requireDrained()
		p.stop()
		require.Equal(t, 3, commits)
		require.Empty(t, r.payloads(queue.Dead))
	})
}

func TestACancellationFindsAJobThatMovesDuringItsRound(t *testing.T) {
	withKeys(t, func(t *testing.T, r keyedRig) {
		id := r.send("old", "k")
		r.cancel("k")
		paused := r.startPaused(func(point string) bool { return point == "before Commit" })
		assert.NoError(t, r.queue.Reschedule(t.Context(), id, time.Now().Add(time.Hour)))
		paused.resume <- nil
		r.requireDrained()
		require.Empty(t, r.log.String())
	})
}

func TestACancellationStopsARunningJob(t *testing.T) {
	withKeys(t, func(t *testing.T, r keyedRig) {
		r.send("running", "k")
		got, release, err := r.queue.Receive(t.Context(), 1)
		require.NoError(t, err)
		defer release()
		r.cancel("k")
		r.start(nil)
		r.requireDrained()
		require.ErrorIs(t, got[0].Ack(t.Context()), queue.ErrCancelled)
	})
}

func TestACancellationMakesRoomForTheNextRow(t *testing.T) {
	withKeys(t, func(_ *testing.T, r keyedRig) {
		r.send("old", "a")
		r.cancel("a")
		r.enqueue("first", "b")
		r.enqueue("second", "b", queue.Replace())
		r.want = []string{"second"}
		r.open = func(t *testing.T, c *client.Client, name string) destination {
			q, err := queue.Open[[]byte](t.Context(), c, name, queue.WithMaxLength(1))
			require.NoError(t, err)
			return destination{stage: portable.Of(q).Stage}
		}
		r.start(nil)
		r.requireDrained()
	})
}
