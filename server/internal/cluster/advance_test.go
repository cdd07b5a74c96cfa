package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/datadir"
)

func TestRevisionWarning(t *testing.T) {
	t.Parallel()
	start := time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	clock := datadir.ClockRevision(0, start)
	afterAMinute := func(from, perSecond int64) string {
		return revisionWarning(revisionSample{start, from}, revisionSample{start.Add(time.Minute), from + 60*perSecond})
	}
	require.Empty(t, afterAMinute(clock, 79_000))
	require.Contains(t, afterAMinute(clock, 80_000), "about as fast as the clock")
	require.Contains(t, afterAMinute(clock, 100_001), "ahead of the clock")
	require.Empty(t, afterAMinute(500, 200_000), "never restored")
	require.Empty(t, afterAMinute(start.UnixMicro(), 200_000), "in microseconds")
	require.Empty(t, revisionWarning(revisionSample{}, revisionSample{start, clock}), "the first sample")
	require.Empty(t, revisionWarning(revisionSample{start, 500}, revisionSample{start.Add(time.Minute), clock}), "just restored")
}
