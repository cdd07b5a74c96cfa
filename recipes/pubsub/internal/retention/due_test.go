package retention

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

func TestAttemptDue(t *testing.T) {
	for _, c := range []struct {
		r               limits
		messages, bytes int64
		pause           time.Duration
	}{
		{limits{}, 1 << 40, 1 << 40, intervalMax},
		{limits{Age: time.Hour}, 1 << 40, 1 << 40, intervalMax},
		{limits{Age: time.Minute}, 0, 0, 3 * time.Second},
		{limits{Age: time.Second}, 0, 0, intervalMin},
		{limits{Messages: 100}, 25, 1 << 40, intervalMax},
		{limits{Messages: 100}, 26, 0, intervalMin},
		{limits{Bytes: 100}, 1 << 40, 26, intervalMin},
	} {
		_, due := attemptDue(c.r, c.pause-1, c.messages, c.bytes)
		require.False(t, due, "%+v", c)
		why, due := attemptDue(c.r, c.pause, c.messages, c.bytes)
		require.True(t, due, "%+v", c)
		require.Less(t, why.gap, c.pause, "a process is not held up by its own last pass")
	}
}

func TestPassOfAnotherProcessCounts(t *testing.T) {
	const now = 1_000_000_000
	due := func(r limits, oldest, last time.Duration) bool {
		h := store.History{At: now - last.Milliseconds(), Segments: []store.Segment{{At: now - oldest.Milliseconds()}}}
		return passDue(&store.State{Retention: store.Retention(r), History: h}, time.UnixMilli(now), intervalMax, 0)
	}
	require.False(t, due(limits{Age: day}, time.Second, time.Second))
	require.False(t, due(limits{Messages: 5}, time.Hour, time.Second))
	require.True(t, due(limits{Messages: 5}, time.Second, time.Second), "the topic turns over in a second")
	require.True(t, due(limits{Age: day}, time.Hour, intervalMax))
	require.True(t, due(limits{Age: day}, time.Hour, -year), "a clock was ahead")
}

func TestNewMessagesSkipOnlyAfterAPassThatFoundRecords(t *testing.T) {
	s := &store.State{Retention: store.Retention{Age: day}, History: store.History{At: 2000, Segments: []store.Segment{{At: 1000}}}}
	now := time.UnixMilli(3000)
	require.True(t, passDue(s, now, intervalMax, 1))
	require.False(t, passDue(s, now, intervalMax, 0))
	s.History.Segments[0].At = 2000
	require.False(t, passDue(s, now, intervalMax, 1))
}

func TestPassVolume(t *testing.T) {
	for limit, want := range map[int64]int64{0: 0, 100: 64 << 10, 4 << 20: 1 << 20} {
		r := store.Retention{Bytes: limit}
		require.Equal(t, want, passVolume(store.Settings{Retention: r, Overhead: true}))
		require.Zero(t, passVolume(store.Settings{Retention: r}))
	}
}

func TestIdlePassDue(t *testing.T) {
	s := &store.State{Retention: store.Retention{Age: time.Hour}, History: store.History{Segments: []store.Segment{{Until: 9}}}}
	for _, c := range []struct {
		after         time.Duration
		idle, overdue bool
	}{
		{20 * time.Second, false, false},
		{21 * time.Second, true, false},
		{-day, true, false},
		{66 * time.Minute, true, false},
		{66*time.Minute + time.Second, true, true},
	} {
		now := time.UnixMilli(0).Add(c.after)
		require.Equal(t, c.idle, idle(s, now), c.after)
		require.Equal(t, c.overdue, overdue(s, now), c.after)
	}
	s.History.Trimmed.Until = 5
	require.True(t, overdue(s, time.UnixMilli(0)), "cut records are not deleted yet")
}
