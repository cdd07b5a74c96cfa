package group

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

func offset(n int) store.Offset { return store.Offset{Revision: client.Revision(n)} }

// The first key fails forever, and the others are handled when the window has no room.
func TestWindowTakesAllItsMessagesInLimitedMemory(t *testing.T) {
	const limit = 1 << 20
	payload := make([]byte, limit/2)
	for seed := range uint64(20) {
		rng, w, failing := rand.New(rand.NewPCG(seed, 0)), window{bytesMax: limit}, &queue{failing: true}
		for n := 1; len(w.deliveries) < WindowMessages; n++ {
			d := &delivery{offset: offset(n), message: &store.Message{Payload: payload[:rng.IntN(len(payload))]}}
			if !w.add(d) {
				for _, other := range slices.Clone(w.deliveries) {
					if other.queue != failing && !other.handled {
						require.NotNil(t, other.message, "a message that can run keeps its value")
						w.done(other)
					}
				}
				require.True(t, w.add(d), "message %d", n)
			}
			if n == 1 || rng.IntN(2) == 0 {
				d.queue = failing
			}
			held := 0
			for _, d := range w.deliveries {
				if d.message != nil {
					held += d.message.MemoryBytes()
				}
			}
			require.Equal(t, held, w.bytes)
			require.LessOrEqual(t, held, limit)
		}
		require.False(t, w.add(&delivery{offset: offset(spanMax), message: &store.Message{}}))
	}
}

// The stored cursor also has a field that is not used, timed_out_in.
func TestSnapshotKeepsTheHistoryOfReadAndUnreadMessages(t *testing.T) {
	found, err := store.ParseCursor([]byte(`{"after":"0.0","acked":["8.0"],"failures":{"2.0":1,"9.0":4},"retries":{"2.0":7,"9.0":8},
		"crashes":{"2.0":2,"9.0":1},"crashed_in":{"2.0":["a"],"9.0":["b"]},"timed_out_in":{"2.0":["cbf43926"]}}`))
	require.NoError(t, err)
	w := window{found: found, cursor: found, bytesMax: 1 << 20}
	var ds []*delivery
	for n := 1; n <= 4; n++ {
		ds = append(ds, &delivery{offset: offset(n), message: &store.Message{}})
		require.True(t, w.add(ds[n-1]))
	}
	w.done(ds[0])
	w.done(ds[2])
	ds[1].marked = true
	require.JSONEq(t, `{"revision":0,"from":"","after":"1.0","acked":["3.0","4.0","8.0"],"failures":{"2.0":1,"9.0":4},"retries":{"2.0":7,"9.0":8},
		"crashes":{"2.0":3,"9.0":1},"crashed_in":{"2.0":["a","me"],"9.0":["b"]},"seq":1}`, string(w.snapshot("me", ds[3]).Encode()))
}
