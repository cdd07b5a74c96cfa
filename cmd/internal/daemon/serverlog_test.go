package daemon

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// The test runs itself as the process that panics.
func TestAFatalPanicReachesTheLogFile(t *testing.T) {
	const variable = "LATCHKEY_TEST_PANIC_LOG"
	if path := os.Getenv(variable); path != "" {
		_, _, err := new(app).newLogger(Options{logOutput: []string{path}})
		require.NoError(t, err)
		panic("broken invariant")
	}
	t.Parallel()
	path := filepath.Join(t.TempDir(), "log")
	process := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	process.Env = append(os.Environ(), variable+"="+path)
	require.Error(t, process.Run())
	log, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(log), "panic: broken invariant")
	require.Contains(t, string(log), "serverlog_test.go")
}
