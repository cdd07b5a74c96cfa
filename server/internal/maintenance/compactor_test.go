package maintenance

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

func TestParseRetention(t *testing.T) {
	for _, c := range []struct {
		mode, value string
		want        Retention
		err         string
	}{
		{"periodic", "0", Retention{}, ""},
		{"periodic", "2", Retention{Period: 2 * time.Hour}, ""},
		{"periodic", "30m", Retention{Period: 30 * time.Minute}, ""},
		{"periodic", "soon", Retention{}, "is not a duration"},
		{"periodic", "-1h", Retention{}, "is not a duration"},
		{"revision", "1000", Retention{Revisions: 1000}, ""},
		{"revision", "1h", Retention{}, "is not a number of revisions"},
		{"daily", "1", Retention{}, "neither"},
	} {
		got, err := ParseRetention(c.mode, c.value)
		if c.err != "" {
			require.ErrorContains(t, err, c.err, "%s %s", c.mode, c.value)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, c.want, got)
	}
}

func TestCompactorTargets(t *testing.T) {
	start := time.Unix(1000, 0)

	t.Run("keeps the last revisions", func(t *testing.T) {
		c := NewCompactor(CompactorConfig{Retention: Retention{Revisions: 100}, HistoryBytes: 1 << 20})
		require.Zero(t, c.target(start, 90, -1, state.Size{}), "nothing to cut yet")
		require.EqualValues(t, 400, c.target(start, 500, -1, state.Size{}))
		require.Zero(t, c.target(start, 500, 400, state.Size{}), "already cut")
	})

	t.Run("keeps a period", func(t *testing.T) {
		c := NewCompactor(CompactorConfig{Retention: Retention{Period: time.Hour}, HistoryBytes: 1 << 20})
		revision := int64(1)
		for minute := range 60 {
			require.Zero(t, c.target(start.Add(time.Duration(minute)*time.Minute), revision, -1, state.Size{}))
			revision += 10
		}
		got := c.target(start.Add(61*time.Minute), revision, -1, state.Size{})
		require.EqualValues(t, 11, got, "the revision of one hour ago, not a later one")
		require.LessOrEqual(t, len(c.samples), samplesMax+1)
	})

	t.Run("cuts in steps when history is too large", func(t *testing.T) {
		c, later := NewCompactor(CompactorConfig{HistoryBytes: 1000}), start.Add(smallStepInterval)
		require.Zero(t, c.target(start, 500, 100, state.Size{History: 1000}))
		require.EqualValues(t, 300, c.target(start, 500, 100, state.Size{History: 1001}), "half, soon after a compaction")
		require.EqualValues(t, 150, c.target(later, 500, 100, state.Size{History: 1001}), "an eighth")
		require.EqualValues(t, 190, c.target(later, 500, 100, state.Size{History: 1001, Keys: 90}), "a revision for each key")
		require.EqualValues(t, 300, c.target(later, 500, 100, state.Size{History: 1001, Keys: 9000}), "at most half")
		require.EqualValues(t, 101, c.target(later, 101, 100, state.Size{History: 1001}), "one revision that is too large")
		require.EqualValues(t, 325, c.target(later, 500, 150, state.Size{History: 1001}), "half, if the step was not enough")
	})
}

func TestCompactionAgainstTheRetentionIsLoggedHourly(t *testing.T) {
	var out logtest.Recorder
	log, start := out.Logger(slog.LevelInfo), time.Now()
	c := NewCompactor(CompactorConfig{Retention: Retention{Revisions: 900}, HistoryBytes: 100, Logger: log})
	compact := func(after time.Duration, history int64) (warnings int) {
		now := start.Add(after)
		c.warnIfEarly(now, c.target(now, 1000, 0, state.Size{History: history}))
		return strings.Count(out.String(), "WARN")
	}
	require.Equal(t, 0, compact(0, 100))
	require.Equal(t, 1, compact(0, 101))
	require.Equal(t, 1, compact(time.Minute, 101))
	require.Equal(t, 2, compact(time.Hour, 101))
}
