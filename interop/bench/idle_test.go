package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// linesOf returns the lines of a report, with single spaces between the cells.
func linesOf(t *testing.T, r *Report) []string {
	t.Helper()
	var out strings.Builder
	require.NoError(t, r.write(&out))
	var lines []string
	for line := range strings.Lines(out.String()) {
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return lines
}

func idleRun(name string, kind harness.Kind, pair int, cpu time.Duration) *Run {
	return &Run{Scenario: name, Kind: kind, Pair: pair, ServerCPU: cpu, Window: 10 * time.Second}
}

func TestIdleReportComparesEachPair(t *testing.T) {
	const mib = 1 << 20
	lines := linesOf(t, &Report{
		Runs: []*Run{
			idleRun(idleName, harness.Etcd, 0, 200*time.Millisecond),
			idleRun(idleName, harness.Latchkey, 0, 208*time.Millisecond),
			idleRun(idleName, harness.Etcd, 1, 400*time.Millisecond),
			idleRun(idleName, harness.Latchkey, 1, 424*time.Millisecond),
			idleRun(idleLeaseName, harness.Etcd, 0, 300*time.Millisecond),
			idleRun(idleLeaseName, harness.Latchkey, 0, 150*time.Millisecond),
		},
		IdleMemory: []Memory{
			{Kind: harness.Etcd, RSS: []int64{90 * mib, 30 * mib, 29 * mib}, FileRSS: []int64{20 * mib, 20 * mib, 20 * mib}},
			{Kind: harness.Latchkey, RSS: []int64{36 * mib}, FileRSS: []int64{28 * mib}},
		},
	})
	require.Contains(t, lines, "idle 3.0% CPU 3.2% CPU")
	require.Contains(t, lines, "all members' CPU ms/s 30.0 31.6 1.050x [1.040-1.060]")
	require.Contains(t, lines, "the same with a lease 30.0 15.0 0.500x [0.500-0.500]")
	require.Contains(t, lines, "a member's resident MiB 30.0 36.0 1.200x [1.200-1.200]")
	require.Contains(t, lines, "the same without mapped files 10.0 8.0 0.800x [0.800-0.800]")
}

func TestIdleReportOfOneSideHasNoRatio(t *testing.T) {
	lines := linesOf(t, &Report{
		Runs:       []*Run{idleRun(idleName, harness.Latchkey, 0, 200*time.Millisecond)},
		IdleMemory: []Memory{{Kind: harness.Latchkey}},
	})
	require.Contains(t, lines, "all members' CPU ms/s - 20.0")
}
