package daemon

import (
	"context"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestHeadroomFollowsTheScannableHeap(t *testing.T) {
	for name, c := range map[string]struct {
		liveMiB, scannableMiB uint64
		want                  int
	}{
		"before the first collection": {0, 0, 50},
		"a small store":               {100, 5, 50},
		"a million small keys":        {430, 120, 42},
		"values of a kilobyte":        {1200, 120, 15},
		"large values":                {1280, 15, 10},
	} {
		h := heapStats{live: c.liveMiB << 20, scannable: c.scannableMiB << 20}
		require.Equal(t, c.want, h.gcPercent(), name)
	}
}

func TestHeadroomIsSetOnlyWhenItChanges(t *testing.T) {
	readings := []heapStats{
		{},
		{live: 1 << 30},
		{live: 2 << 30},
		{live: 1 << 20}, // the store was emptied
	}
	var settings []int
	followHeap(slices.Values(readings), func(percent int) { settings = append(settings, percent) })
	require.Equal(t, []int{50, 10, 50}, settings)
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
	const given = 77
	original := debug.SetGCPercent(given)
	defer debug.SetGCPercent(original)
	percentWith := func(variable string) int {
		a := &app{&cmdutil.App{Environ: []string{variable}}}
		stop := a.adjustHeadroom()
		stop()
		return debug.SetGCPercent(given)
	}
	require.Equal(t, given, percentWith("GOGC=77"))
	require.LessOrEqual(t, percentWith("GOGC="), gcPercentMax)
}
