package sim

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// TestMistakes runs clusters whose operator empties, rolls back, restores, forces, adds, removes and replaces members. It takes TestSeeds' flags.
func TestMistakes(t *testing.T) {
	first, count := seedRange()
	var sum Counts
	for seed := first; seed < first+count; seed++ {
		o := DrawMistakes(seed)
		r := run(t, seed, o)
		sum.Add(r.Counts)
		check(t, seed, o, r)
		if seed%100 == 1 {
			require.Equal(t, r.Trace, run(t, seed, o).Trace, "seed %d", seed)
		}
	}
	t.Logf("%v", sum)
	if count < quickSeeds {
		return
	}
	for name, got := range map[string]int{
		"emptied": sum.Emptied, "rollbacks": sum.Rollbacks, "restores": sum.Restores, "forces": sum.Forces, "joined": sum.Joined,
		"forces refused": sum.ForcesRefused, "members stopped": sum.Stops, "peers refused": sum.Refusals,
		"removals": sum.Removed, "replacements": sum.Replacements, "DNS failures": sum.DNSFailures, "seeds discarded": sum.FellBack,
		"starts refused": sum.Exits,
	} {
		require.GreaterOrEqual(t, got, sum.Runs/10, name)
	}
}
