package lint

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var pointRow = regexp.MustCompile(`(?m)^\| (C\d+) \|.*\|(.*)\|$`)

// TestClientPoints requires a test for every point of docs/internals/clients.md. TestManualNamesExistingTests requires
// that the test exists.
func TestClientPoints(t *testing.T) {
	rows := pointRow.FindAllStringSubmatch(manual(t)["docs/internals/clients.md"], -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		point, tests := row[1], row[2]
		assert.Regexp(t, testName, tests, "docs/internals/clients.md names no test for %s", point)
	}
}
