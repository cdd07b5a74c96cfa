package compatibility_test

import (
	"log/slog"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/tests/inventory"
)

func TestInventoryOnEtcd(t *testing.T) {
	t.Parallel()
	path, err := harness.Build(interoptest.Context(t), harness.ToolLatchkey)
	require.NoError(t, err)
	endpoints := interoptest.Start(t, *interoptest.Reference, 1).Endpoints()
	c, err := client.New(client.Config{Endpoints: endpoints, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	inventory.Run(t, c, func(args ...string) (string, string) {
		var stderr strings.Builder
		cmd := exec.CommandContext(t.Context(), path, args...)
		cmd.Env = []string{"LATCHKEY_ENDPOINTS=" + endpoints[0]}
		cmd.Stderr = &stderr
		stdout, err := cmd.Output()
		require.NoError(t, err, "%v: %s", args, &stderr)
		return string(stdout), stderr.String()
	})
}
