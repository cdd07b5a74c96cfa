package cli

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestDoctor(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		sh, dataDir := stoppedMember(t)
		out := sh.must("", "doctor", dataDir)
		require.Contains(t, out, dataDir+": healthy\n")
		require.Equal(t, "healthy", jsonOf(t, sh.must("", "doctor", dataDir, "--output=json"))["condition"])
		code, out, errOut := sh.run("", "doctor", filepath.Join(dataDir, "none"))
		require.Equal(t, 10, code)
		require.Empty(t, errOut, "the code says it")
		require.Contains(t, out, "fresh")
		code, _, _ = sh.run("", "doctor")
		require.Equal(t, cmdutil.ExitUsage, code)
	})
}
