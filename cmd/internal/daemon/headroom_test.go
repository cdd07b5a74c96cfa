package daemon

import (
	"context"
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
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

func TestHeadroomChangesOnlyAfterACollection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		readings := []heapStats{
			{},
			{collections: 1, live: 1 << 30},
			{collections: 1, live: 1 << 30, scannable: 100 << 20}, // garbage
			{collections: 2, live: 2 << 30},
			{collections: 3, live: 1 << 20}, // the store was emptied
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		read := func() heapStats {
			next := readings[0]
			readings = readings[1:]
			if len(readings) == 0 {
				cancel()
			}
			return next
		}
		var settings []int
		followHeap(ctx, read, func(percent int) { settings = append(settings, percent) })
		require.Equal(t, []int{50, 10, 50}, settings)
	})
}

func TestValuesAreLiveButNotScannable(t *testing.T) {
	const size = 32 << 20
	before := readHeapStats()
	value := make([]byte, size)
	runtime.GC()
	after := readHeapStats()
	runtime.KeepAlive(value)
	require.Greater(t, after.collections, before.collections)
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
