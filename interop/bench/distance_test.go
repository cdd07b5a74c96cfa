package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestDistanceUsesTheCommitsAndTheFloorOfTheSamePair(t *testing.T) {
	run := func(name string, kind harness.Kind, pair int, p50 time.Duration) *Run {
		return &Run{Scenario: name, Kind: kind, Pair: pair, P50: p50, latency: &histogram{}}
	}
	lines := linesOf(t, &Report{
		Floors: []floor{{P50: 500 * time.Microsecond}, {P50: time.Millisecond}},
		Runs: []*Run{
			run("lock1", harness.Etcd, 0, 3*time.Millisecond),
			run("lock1", harness.Latchkey, 0, 1500*time.Microsecond),
			run("lock1", harness.Etcd, 1, 8*time.Millisecond),
			run("lock1", harness.Latchkey, 1, 2400*time.Microsecond),
			run("typed-put1", harness.Latchkey, 0, 600*time.Microsecond),
		},
	})
	require.Contains(t, lines, "lock1 2 1.50 5.50 1.95 0.40x [0.30-0.50] 3.50x [3.00-4.00] 1.35x [1.20-1.50]")
	require.Contains(t, lines, "typed-put1 1 0.75 - 0.60 1.20x [1.20-1.20]")
}

func TestFloorSelectsAWriteALockAndAJob(t *testing.T) {
	o, err := parse([]string{"-scenario", "floor"})
	require.NoError(t, err)
	require.True(t, o.floor)
	commits := make(map[string]int)
	for _, s := range o.scenarios {
		commits[s.name] = s.commits
	}
	require.Equal(t, map[string]int{"typed-put1": 1, "lock1": 2, "job1": 2}, commits)

	o, err = parse([]string{"-scenario", "typed-put1"})
	require.NoError(t, err)
	require.False(t, o.floor)

	_, err = parse([]string{"-scenario", "floor", "-members", "1"})
	require.ErrorContains(t, err, "the floor is that of 3 members")
	_, err = parse([]string{"-scenario", "floor", "-clients", "8"})
	require.ErrorContains(t, err, "one caller")
	_, err = parse([]string{"-scenario", "floor", "-rate", "100"})
	require.ErrorContains(t, err, "without pauses")
}

func TestOneJobUsesThisProjectsQueueOnEtcd(t *testing.T) {
	run, ours := findScenarios("job1")[0].on(harness.Etcd)
	require.NotNil(t, run)
	require.True(t, ours)
}
