// Package rows is the table of the fault sweep: a row for every exported operation that writes. A file has the rows of
// one recipe, or of one part of the client.
package rows

import (
	"slices"

	"github.com/latchkey-go/latchkey/tests/sweep"
)

// All returns the table.
func All() []sweep.Row {
	return slices.Concat(keyRows(), leaseRows(), userRows(), clusterRows(), counterRows(), cacheRows(),
		lockRows(), electionRows(), barrierRows(), discoveryRows(), membershipRows(), queueRows(), pubsubRows(), batchRows(),
		rateRows())
}
