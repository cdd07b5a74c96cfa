package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
)

// Together, the runs use each scenario, each side, and each call that a script makes.
func TestClientScenariosAtASmallSize(t *testing.T) {
	jobs := []role{producerRole, workerRole, agentRole, serverRole}
	peerJobs := []role{producerRole, workerRole, serverRole}
	for _, tt := range []struct {
		scenario, languages, sides string
		runs, ops                  int
		roles                      []role
	}{
		{"callers16", "node,python,asyncio", "checkout", 3, 40, jobs},
		{"processes16", "python", "release", 1, 40, jobs},
		{"callers16", "python", "celery", 1, 40, peerJobs},
		{"jobdelay", "python", "rq", 1, 1, peerJobs},
		{"bulk1000", "node,python,asyncio", "checkout", 3, 1000, []role{producerRole, agentRole, serverRole}},
		{"bulk1000", "python", "rq", 1, 1000, []role{producerRole, serverRole}},
		{"lockalone", "node,python,asyncio", "checkout", 3, 5, []role{producerRole, agentRole, serverRole}},
		{"lockalone", "node,python,asyncio", "redis", 2, 5, []role{producerRole, serverRole}},
	} {
		t.Run(tt.scenario+"/"+tt.sides, func(t *testing.T) {
			t.Parallel()
			o, err := parse([]string{"-scenario", tt.scenario, "-languages", tt.languages, "-sides", tt.sides, "-pairs=1", "-scale=0.005", "-clients=3"})
			require.NoError(t, err)
			r := &Report{Versions: make(map[string]string)}
			err = measureClients(t.Context(), o, r)
			if errors.Is(err, errNotInstalled) || errors.Is(err, harness.ErrNoHistory) {
				testrun.Missing(t, err)
			}
			require.NoError(t, err)
			require.Len(t, r.Clients, tt.runs)
			for _, run := range r.Clients {
				require.Equal(t, tt.ops, run.Ops)
				require.Positive(t, run.P50)
				require.GreaterOrEqual(t, run.Elapsed, run.P50)
				require.ElementsMatch(t, tt.roles, slices.Collect(maps.Keys(run.CPU)))
				require.Positive(t, run.cpuOf(producerRole))
			}
		})
	}
}

func TestScaleMultipliesCountsAndCallers(t *testing.T) {
	var sizes [][3]int
	for _, s := range clientScenarios {
		s = s.sized(10, 0)
		sizes = append(sizes, [3]int{s.count, s.processes, s.callers})
	}
	require.Equal(t, [][3]int{{80_000, 1, 160}, {80_000, 160, 1}, {10_000, 1, 1}, {2000, 1, 1}, {200, 1, 1}}, sizes)
}

func TestBadSelectionsOfClientsAreRefused(t *testing.T) {
	for flags, want := range map[string]string{
		"-languages=ruby":           `no "ruby"`,
		"-sides=":                   `no ""`,
		"-sides=rq -languages=node": "none can run",
		"-cloud":                    "do not support -cloud",
	} {
		_, err := parse(strings.Fields("-scenario=clients " + flags))
		require.ErrorContains(t, err, want, flags)
	}
}

func TestEachOperationMustRunOnce(t *testing.T) {
	collect := func(ctx context.Context, lines string) ([]record, error) {
		pipe, err := newRecordPipe()
		require.NoError(t, err)
		defer pipe.close()
		_, err = pipe.writer.WriteString(lines)
		require.NoError(t, err)
		require.NoError(t, pipe.writer.Close())
		return pipe.collect(ctx, 5, 3)
	}
	records, err := collect(t.Context(), "6 20 90\n5 10 30\n7 30 40\n")
	require.NoError(t, err)
	elapsed, p50 := summarize(records)
	require.Equal(t, 80*time.Microsecond, elapsed)
	require.Equal(t, 20*time.Microsecond, p50)

	for lines, want := range map[string]string{
		"5 1 2\n7 1 2\n":        "only 2 of 3 operations ran",
		"5 1 2\n6 1 2\n5 1 2\n": "operation 5 ran twice",
		"4 1 2\n":               "operation 4 ran twice",
		"8 1 2\n":               "operation 8 ran, but was not requested",
		"5 1\n":                 `record "5 1\n"`,
	} {
		_, err := collect(t.Context(), lines)
		require.ErrorContains(t, err, want)
	}

	ctx, fail := context.WithCancelCause(t.Context())
	fail(errors.New("the worker has ended"))
	_, err = collect(ctx, "")
	require.ErrorContains(t, err, "the worker has ended")
}

func TestClientRatiosPairRuns(t *testing.T) {
	r := &Report{}
	add := func(side string, pair int, elapsed time.Duration) {
		r.Clients = append(r.Clients, &ClientRun{
			Scenario: "lockalone", Language: languageNode, Side: side, Pair: pair, Callers: 1, Ops: 1000,
			Elapsed: elapsed, P50: elapsed / 1000, CPU: map[role]time.Duration{producerRole: time.Second, serverRole: 2 * time.Second},
		})
	}
	add(checkoutSide, 0, time.Second)
	add(releaseSide, 0, 4*time.Second)
	add(checkoutSide, 1, 2*time.Second)
	add(releaseSide, 1, 4*time.Second)
	add(checkoutSide, 2, time.Millisecond)
	var table strings.Builder
	require.NoError(t, r.writeClients(&table))
	require.Contains(t, strings.Join(strings.Fields(table.String()), " "),
		"lockalone node release 1 1000 250 3.00x [2.00-4.00] 4.00 0.38x [0.25-0.50] 3000 1000 - - 2000")
}

func TestBulkCallsOfNodeAreComparedWithPythonsPeer(t *testing.T) {
	r := &Report{Clients: []*ClientRun{
		{Scenario: "bulk1000", Language: languageNode, Side: checkoutSide, Callers: 1, Ops: 1000, Elapsed: time.Second, P50: time.Second},
		{Scenario: "bulk1000", Language: languagePython, Side: checkoutSide, Callers: 1, Ops: 1000, Elapsed: 2 * time.Second, P50: time.Second},
		{Scenario: "bulk1000", Language: languagePython, Side: "rq", Callers: 1, Ops: 1000, Elapsed: 8 * time.Second, P50: time.Second},
	}}
	var table strings.Builder
	require.NoError(t, r.writeClients(&table))
	require.Regexp(t, `(?s)node +checkout.* rq +1 +1000 +125 +8.00x.*python +checkout.* rq +1 +1000 +125 +4.00x`, table.String())
	require.Equal(t, 2, strings.Count(table.String(), " rq "))
}
