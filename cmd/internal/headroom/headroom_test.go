package headroom

import (
	"context"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHeadroomFollowsTheScannableHeap(t *testing.T) {
	for name, c := range map[string]struct {
		liveMiB, scannableMiB uint64
		want                  int
	}{
		"before the first collection": {0, 0, 400},
		"an almost empty store":       {8, 2, 200},
		"a small store":               {100, 5, 50},
		"a million small keys":        {430, 120, 42},
		"values of a kilobyte":        {1200, 120, 15},
		"large values":                {1280, 15, 10},
	} {
		h := heapStats{live: c.liveMiB << 20, scannable: c.scannableMiB << 20}
		require.Equal(t, c.want, Member.gcPercent(h), name)
	}
}

func TestAgentGetsMoreHeadroomOnlyWhileItsHeapIsSmall(t *testing.T) {
	require.Equal(t, 400, Agent.gcPercent(heapStats{live: 3 << 20}))
	require.Equal(t, 100, Agent.gcPercent(heapStats{live: 200 << 20, scannable: 100 << 20}))
}

func TestHeadroomIsSetOnlyWhenItChanges(t *testing.T) {
	readings := []heapStats{
		{live: 100 << 20},
		{live: 1 << 30},
		{live: 2 << 30},
		{live: 1 << 20}, // the store was emptied
	}
	var settings []int
	Member.followHeap(slices.Values(readings), func(percent int) { settings = append(settings, percent) })
	require.Equal(t, []int{50, 10, 400}, settings)
}

func TestHeapIsReadAfterEachCollection(t *testing.T) {
	const size = 8 << 20
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var values [][]byte
	for reading := range heapReadings(ctx) {
		require.GreaterOrEqual(t, reading.live, uint64(len(values)*size))
		if len(values) == 3 {
			return
		}
		values = append(values, make([]byte, size))
		runtime.GC()
	}
	t.Fatalf("no reading follows collection %d", len(values))
}

func TestValuesAreLiveButNotScannable(t *testing.T) {
	const size = 32 << 20
	value := make([]byte, size)
	runtime.GC()
	after := readHeapStats()
	runtime.KeepAlive(value)
	require.Greater(t, after.live, after.scannable+size/2)
}

func TestOperatorsGOGCWins(t *testing.T) {
	const given = 7
	original := debug.SetGCPercent(given)
	defer debug.SetGCPercent(original)
	percentWith := func(variable string) int {
		stop := Member.Adjust(func(string) string { return variable })
		stop()
		return debug.SetGCPercent(given)
	}
	require.Equal(t, given, percentWith("7"))
	require.NotEqual(t, given, percentWith(""))
}
