package sweep_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/exported"
	"github.com/latchkey-go/latchkey/internal/sweep/rows"
)

// unswept are the recipes that have no rows. Their suites lose each response.
var unswept = []string{"queue", "pubsub"}

// noRow are the operations that look as if they could write, and have no row.
var noRow = strings.Fields(
	// They only read, or wait.
	`
	` +
		// They only change the process.
		`
	` +
		// They change nothing that could be counted: a renewal, the layout of a file, an alarm that its cause raises again.
		`client.Client.KeepAliveOnce client.Client.Defragment client.Client.Disarm
	` +
		// They need a second running member. Like AddMember, each is one request that is never repeated.
		`client.Client.PromoteMember client.Client.MoveLeader`)

// couldWrite tells by its shape whether a function can reach the cluster: it takes a context or a transaction, starts
// something that must be closed, or does something and has no other result than an error.
func couldWrite(f exported.Func) bool {
	reaches := func(param string) bool { return param == "context.Context" || param == "*Tx" || param == "*client.Tx" }
	return slices.ContainsFunc(f.Params, reaches) || f.Opens || len(f.Results) == 0 || slices.Equal(f.Results, []string{"error"})
}

// TestSweepIsComplete requires a row, or a place in noRow, for every exported function that could write.
func TestSweepIsComplete(t *testing.T) {
	dirs, err := filepath.Glob("../../recipes/*")
	require.NoError(t, err)
	var covered, found []string
	for _, row := range rows.All() {
		covered = append(covered, row.Operations()...)
	}
	for _, dir := range append(dirs, "../../client") {
		if slices.Contains(unswept, filepath.Base(dir)) {
			continue
		}
		for name, f := range exported.Funcs(t, dir) {
			name = filepath.Base(dir) + "." + name
			found = append(found, name)
			hasRow, excused := slices.Contains(covered, name), slices.Contains(noRow, name)
			if couldWrite(f) && !hasRow && !excused && !strings.HasSuffix(name, ".Unwrap") && !strings.HasSuffix(name, ".Err") {
				t.Errorf("%s has no row in package rows; if it does not write, add it to noRow", name)
			}
			assert.False(t, hasRow && excused, "%s has a row and is in noRow", name)
		}
	}
	for _, name := range slices.Concat(covered, noRow) {
		assert.True(t, slices.Contains(found, name), "%s does not exist", name)
	}
}
