package agent

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNodeUnits(t *testing.T) {
	t.Parallel()
	p := newPrograms(t.Context(), t, "node")
	out, err := exec.CommandContext(t.Context(), "node", p.inClients("node/tests/units.mjs")).CombinedOutput()
	require.NoError(t, err, "%s", out)
}
