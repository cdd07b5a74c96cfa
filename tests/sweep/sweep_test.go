package sweep_test

import (
	"flag"
	"regexp"
	"slices"
	"testing"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/tests/sweep"
	"github.com/latchkey-go/latchkey/tests/sweep/rows"
)

var only = flag.String("rows", "", "sweep only the rows whose name matches this `regexp`")

var quickFaults = []string{
	"response-lost", "other-writer,response-lost", "deadline,response-lost", "session-lost", "store-full", "object-recreated",
	"restored,request-lost", "applied,refused", "busy-neighbors", "gave-up,response-slow",
}

func TestMain(m *testing.M) {
	testrun.TempInMemory()
	m.Run()
}

// TestEveryOperationHappensOnce needs no goleak: a bubble fails if a goroutine outlives it. The quick size has
// one fault of each kind, and a sample of the rows that need no cluster of their own.
//
// Guarantee of docs/guarantees.md: Three outcomes.
// Guarantee of docs/guarantees.md: Messages.
// Guarantee of docs/guarantees.md: Counters and sequences.
// Guarantee of recipes/barrier: Actions and arrivals.
func TestEveryOperationHappensOnce(t *testing.T) {
	faults := slices.DeleteFunc(slices.Clone(sweep.Faults), func(f sweep.Fault) bool {
		return !slices.Contains(quickFaults, f.Name) && !testrun.AtLeast(testrun.Full)
	})
	sweep.Run(t, inProcess, sample(rows.All()), faults)
}

// sample returns the rows that this run is to try.
func sample(table []sweep.Row) []sweep.Row {
	wanted := regexp.MustCompile(*only)
	table = slices.DeleteFunc(table, func(r sweep.Row) bool {
		return !wanted.MatchString(r.Name) || r.Alone && !testrun.AtLeast(testrun.Full)
	})
	if *only != "" {
		return table
	}
	// The race detector needs 7 GB and minutes for the clients of all rows.
	return everyNth(table, testrun.Size(32, 8, 1))
}

func everyNth(table []sweep.Row, n int) (sample []sweep.Row) {
	for i := 0; i < len(table); i += n {
		sample = append(sample, table[i])
	}
	return sample
}
