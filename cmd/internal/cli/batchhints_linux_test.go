//go:build integration

package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
	"github.com/latchkey-go/latchkey/recipes/batch"
)

func TestTerminalGetsHintsWithoutAllowRetry(t *testing.T) {
	t.Parallel()
	sh := newBatchShell(t)
	sh.startBatch("plain", "bad")
	sh.runJobs()
	_, err := sh.albums.Wait(t.Context(), "plain")
	require.ErrorIs(t, err, batch.ErrFailed)
	terminal := clitest.NewTerminal(t, "LATCHKEY_ENDPOINTS="+sh.endpoints)
	for _, command := range []string{"batch status albums plain", "batch failures albums plain", "queue dead resize", "queue redrive resize --all"} {
		terminal.Play("$run "+asLatchkey+" "+command+"\n", "latchkey batch delete albums plain frees the ID", "", "ready>")
	}
}
