// Package rows is the table of the fault sweep: a row for every exported operation that writes. A file has the rows of
// one package.
package rows

import (
	"slices"

	"github.com/latchkey-go/latchkey/internal/sweep"
)

// All returns the table.
func All() []sweep.Row {
	return slices.Concat(counterRows(), lockRows(), electionRows(), barrierRows(), discoveryRows(), membershipRows())
}
