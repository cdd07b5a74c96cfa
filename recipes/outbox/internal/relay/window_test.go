package relay_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// window is the default dedup window of a topic.
const window = 2 * time.Minute

// newRig returns a rig with one kind of destination. It must be called in a bubble.
func newRig(t *testing.T, open opener) *rig {
	member := fixture.Start(t)
	r := &rig{t: t, member: member, reader: member.Client(), open: open}
	r.reset()
	return r
}

// jobs opens the rig's destination, which must be a queue.
func (r *rig) jobs() *queue.Queue[[]byte] {
	q, err := queue.Open[[]byte](r.t.Context(), r.reader, r.name, queue.WithCodec(client.Raw()))
	require.NoError(r.t, err)
	return q
}

// messages opens the rig's destination, which must be a topic.
func (r *rig) messages() *pubsub.Topic[[]byte] {
	topic, err := pubsub.Open[[]byte](r.t.Context(), r.reader, r.name, pubsub.WithCodec(client.Raw()), pubsub.Unlimited())
	require.NoError(r.t, err)
	return topic
}

// insertValue inserts a row as an outbox does.
func insertValue[O any](r *rig, d portable.Destination[[]byte, O], payload string, opts ...O) {
	accept := func(row portable.Encoded) { r.table.insert(row.Data) }
	require.NoError(r.t, d.Encode(r.t.Context(), []byte(payload), opts, accept))
}

// windowRig adds values whose keys have a window.
type windowRig struct {
	*rig
	insert    func(payload, key string)
	send      func(payload, key string) error // without the outbox
	duplicate error                           // of send
}

func withWindows(t *testing.T, test func(*testing.T, windowRig)) {
	t.Parallel()
	t.Run("queue", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			r := windowRig{rig: newRig(t, openQueue), duplicate: queue.ErrDuplicate}
			q := r.jobs()
			r.insert = func(payload, key string) {
				insertValue(r.rig, portable.Of(q), payload, queue.Unique(key, queue.Window(window)))
			}
			r.send = func(payload, key string) error {
				_, err := q.Enqueue(t.Context(), []byte(payload), queue.Unique(key, queue.Window(window)))
				return err
			}
			test(t, r)
		})
	})
	t.Run("topic", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			r := windowRig{rig: newRig(t, openTopic), duplicate: pubsub.ErrDuplicate}
			topic := r.messages()
			r.insert = func(payload, key string) { insertValue(r.rig, portable.Of(topic), payload, pubsub.DedupID(key)) }
			r.send = func(payload, key string) error {
				_, err := topic.Publish(t.Context(), []byte(payload), pubsub.DedupID(key))
				return err
			}
			test(t, r)
		})
	})
}

// Guarantee of recipes/outbox: Windows.
func TestWindowsOfWaitingRowsCountFromTheirInserts(t *testing.T) {
	withWindows(t, func(t *testing.T, r windowRig) {
		for i := range 7 {
			r.insert(strconv.Itoa(i), "k")
			bubble.Sleep(window / 3)
		}
		r.want = []string{"0", "3", "6"}
		r.start(nil)
		r.requireDrained()
		require.EqualValues(t, 4, r.drops.Load())
		require.Contains(t, r.log.String(), "outbox row was dropped")
		require.ErrorIs(t, r.send("direct", "k"), r.duplicate, "the last row holds the key")
	})
}

// Guarantee of recipes/outbox: Windows.
func TestARowIsComparedWithOneOfAnEarlierRound(t *testing.T) {
	withWindows(t, func(t *testing.T, r windowRig) {
		r.insert("first", "k")
		bubble.Sleep(window - 10*time.Second)
		r.start(nil)
		r.want = []string{"first"}
		r.requireDrained()
		r.insert("inside", "k")
		r.requireDrained()
		require.EqualValues(t, 1, r.drops.Load())

		bubble.Sleep(10 * time.Second)
		r.insert("outside", "k")
		r.insert("inside the second window", "k")
		r.want = append(r.want, "outside")
		r.requireDrained()

		bubble.Sleep(2 * window)
		left, err := r.reader.Get(t.Context(), "", client.Prefix(), client.KeysOnly())
		require.NoError(t, err)
		for _, kv := range left.KVs {
			require.NotContains(t, kv.Key, "since/")
		}
	})
}

func TestAKeyThatIsHeldWithoutARowRefusesRows(t *testing.T) {
	withWindows(t, func(t *testing.T, r windowRig) {
		r.insert("long before", "k")
		bubble.Sleep(10 * window)
		require.NoError(t, r.send("direct", "k"))
		r.want = []string{"direct"}
		r.start(nil)
		r.requireDrained()
		require.EqualValues(t, 1, r.drops.Load())
	})
}

// The lease of the first row ends at each point of the round that relays the second.
func TestAWindowEndsDuringARound(t *testing.T) {
	withWindows(t, func(_ *testing.T, r windowRig) {
		passed := true
		for n := 1; passed; n++ {
			key := strconv.Itoa(n)
			r.insert("first", key)
			bubble.Sleep(window)
			first := r.start(nil)
			r.want = append(r.want, "first")
			r.requireDrained()
			first.stop()

			bubble.Sleep(window / 5) // the second row gets another lease
			r.insert("second", key)
			r.want = append(r.want, "second")
			leases := r.windowLeases()
			points := 0
			committed := false
			second := r.start(func(point string) error {
				committed = committed || point == "after Commit"
				if committed || !strings.HasPrefix(point, "before") {
					return nil
				}
				points++
				if points == n {
					r.revoke(leases)
				}
				return nil
			})
			r.requireDrained()
			second.stop()
			passed = points >= n
		}
	})
}

// windowLeases returns the leases of the stored windows of rows.
func (r *rig) windowLeases() (leases []client.LeaseID) {
	all, err := r.reader.Get(r.t.Context(), "", client.Prefix())
	require.NoError(r.t, err)
	for _, kv := range all.KVs {
		if strings.Contains(kv.Key, "since/") {
			leases = append(leases, kv.Lease)
		}
	}
	require.NotEmpty(r.t, leases)
	return leases
}

func (r *rig) revoke(leases []client.LeaseID) {
	for _, lease := range leases {
		_ = r.reader.Revoke(r.t.Context(), lease) // it may have ended
	}
}

func TestRowsWithWindowsShareRounds(t *testing.T) {
	withWindows(t, func(t *testing.T, r windowRig) {
		for i := range 100 {
			key := strconv.Itoa(i)
			r.insert(key, key)
			r.insert("duplicate", key)
			r.want = append(r.want, key)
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
		require.LessOrEqual(t, commits, 4)
	})
}

func TestTheWindowIsThatOfTheRowThatHoldsTheKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t, openQueue)
		q := portable.Of(r.jobs())
		for _, length := range []time.Duration{time.Second, time.Hour, time.Second} {
			insertValue(r, q, length.String(), queue.Unique("k", queue.Window(length)))
			bubble.Sleep(time.Minute)
		}
		r.want = []string{"1s", "1h0m0s"}
		r.start(nil)
		r.requireDrained()
	})
}

func TestADuplicateNamesTheMessageThatHasTakenItsID(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t, openTopic)
		topic := r.messages()
		r.want = []string{"first", "second"}
		for _, payload := range r.want {
			insertValue(r, portable.Of(topic), payload, pubsub.DedupID("k"))
			bubble.Sleep(window)
		}
		r.start(nil)
		r.requireDrained()
		var last pubsub.Offset
		for m, err := range topic.Retained(t.Context(), pubsub.Earliest()) {
			require.NoError(t, err)
			last = m.Offset
		}
		_, err := topic.Publish(t.Context(), nil, pubsub.DedupID("k"))
		var duplicate *pubsub.DuplicateError
		require.ErrorAs(t, err, &duplicate)
		require.Equal(t, last, duplicate.Offset)
	})
}
