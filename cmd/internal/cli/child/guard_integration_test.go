//go:build integration

package child

import (
	"context"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

// A signal goes to the command, and the lock stays held until that has ended.
func TestGuardedGetsOurSignals(t *testing.T) {
	g, lines := script(t, `trap 'echo bye; exit 9' INT; echo running; `+clitest.Busy)
	ctx, interrupt := context.WithCancelCause(t.Context())
	result := start(ctx, t.Context(), g)
	require.True(t, lines.Scan())
	interrupt(cmdutil.Interrupted{Signal: syscall.SIGINT})
	got := <-result
	require.NoError(t, got.err)
	require.Equal(t, 9, got.code)
}
