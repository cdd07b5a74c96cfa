package datadir

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	newYear2027 = time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	unsetClock  = time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)
)

// clock2027 is 365 days in units of 10 µs.
const clock2027 = 365 * 86_400 * 100_000

func TestNextRevision(t *testing.T) {
	t.Parallel()
	micro := newYear2027.UnixMicro()
	for name, c := range map[string]struct {
		revision int64
		now      time.Time
		want     int64
	}{
		"never restored":     {500, newYear2027, clock2027},
		"restored before":    {clock2027 - 5, newYear2027, clock2027},
		"ahead of the clock": {clock2027 + 5, newYear2027, clock2027 + 5 + DefaultBumpRevision},
		"in microseconds":    {micro - 5, newYear2027, micro},
		"clock not set":      {500, unsetClock, 500 + DefaultBumpRevision},
	} {
		require.Equal(t, c.want, NextRevision(c.revision, c.now), name)
	}
	require.Less(t, NextRevision(500, newYear2027.AddDate(30, 0, 0)), int64(1e14))
}

func TestRestoreBump(t *testing.T) {
	t.Parallel()
	const refused = -1
	micro := newYear2027.UnixMicro()
	for name, c := range map[string]struct{ revision, bump, want int64 }{
		"none":                        {clock2027 - 5, 0, 0},
		"below the default":           {clock2027 - 5, DefaultBumpRevision - 1, DefaultBumpRevision - 1},
		"default":                     {500, DefaultBumpRevision, DefaultBumpRevision},
		"default near the clock":      {clock2027 - 5, DefaultBumpRevision, 1},
		"default in microseconds":     {micro - 500_000, DefaultBumpRevision, 100_000},
		"up to the clock":             {500, clock2027 - 500, clock2027 - 500},
		"past the clock":              {500, clock2027 - 499, refused},
		"past the clock, restored":    {clock2027 - 5, 2e9, refused},
		"past microseconds":           {micro - 5, 2e9, refused},
		"into microseconds":           {500, 1e15, 1e15},
		"into and past microseconds":  {500, 2e15, refused},
		"already ahead, so unguarded": {clock2027 + 5, 2e9, 2e9},
	} {
		got, err := restoreBump(c.revision, c.bump, newYear2027)
		if c.want == refused {
			require.ErrorContains(t, err, "above the clock", name)
			continue
		}
		require.NoError(t, err, name)
		require.Equal(t, c.want, got, name)
	}
}

func TestNextTerm(t *testing.T) {
	t.Parallel()
	next := NextTerm(2, newYear2027)
	require.True(t, TermFollowsClock(next))
	require.Equal(t, next+100, NextTerm(2, newYear2027.Add(time.Second)))
	require.Equal(t, next+7, NextTerm(next+7, newYear2027))
	require.EqualValues(t, 2, NextTerm(2, unsetClock))
	require.False(t, TermFollowsClock(2))
}
