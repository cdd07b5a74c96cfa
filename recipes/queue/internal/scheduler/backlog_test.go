package scheduler

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// payloadBytes returns how much of payloads a shard keeps for jobs that it has not claimed.
func payloadBytes(s *Shard) (n int) {
	for _, w := range s.backlog.byJob {
		n += len(w.Payload)
	}
	return n
}

// Jobs beyond the limit wait without their payloads, and run with them.
func TestReadAheadIsLimitedInBytes(t *testing.T) {
	const size, watched = 1 << 20, 24
	st, s := manyJobs(0, nil)
	var events []schema.KV
	for i := range watched {
		record := fmt.Sprintf("%s-00000002-%012x", schema.Bound(st.rev), watched-i) // below the horizon
		key := schema.ItemKey(0, 0, record)
		st.set(key, (&schema.Item{Job: schema.JobID(0, 0, record), Payload: make([]byte, size)}).Encode(), st.rev+1)
		events = append(events, st.m[key])
	}
	st.rev++
	s.NoteItems(events, st.rev)
	require.Len(t, s.backlog.byJob, watched)
	require.LessOrEqual(t, payloadBytes(s), readAheadBytes)
	jobs := startAll(st, s, watched)
	require.Len(t, jobs, watched)
	for _, j := range jobs {
		require.Len(t, j.Item().Payload, size)
	}
	require.Zero(t, s.env.readAhead.held)
}

// A worker remembers a cancellation as long as its key exists.
func TestCancellationsAreForgotten(t *testing.T) {
	x := New(Config{ID: "a"})
	x.Note(schema.KV{Key: schema.CancelKey("job"), Create: 5, Mod: 5})
	require.True(t, x.env.signals.isCancelled("job", 4))
	require.False(t, x.env.signals.isCancelled("job", 5), "an item that was written with the cancellation")
	x.Note(schema.KV{Key: schema.CancelKey("job"), Mod: 6})
	require.Empty(t, x.env.signals.cancelled)
}
