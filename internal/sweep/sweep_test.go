package sweep_test

import (
	"flag"
	"regexp"
	"slices"
	"testing"

	"github.com/latchkey-go/latchkey/internal/sweep"
	"github.com/latchkey-go/latchkey/internal/sweep/rows"
	"github.com/latchkey-go/latchkey/internal/testrun"
)

var only = flag.String("rows", "", "sweep only the rows whose name matches this `regexp`")

// TestEveryOperationHappensOnce needs no goleak: a bubble fails if a goroutine outlives it. The quick size leaves
// out the rows that start a cluster for each trial.
func TestEveryOperationHappensOnce(t *testing.T) {
	wanted := regexp.MustCompile(*only)
	table := slices.DeleteFunc(rows.All(), func(r sweep.Row) bool {
		return !wanted.MatchString(r.Name) || r.Alone && testrun.Size(true, false)
	})
	t.Logf("%d rows, %d trials", len(table), sweep.Run(t, inProcess, table))
}
