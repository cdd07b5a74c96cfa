package cli

import (
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestMain(m *testing.M) {
	child.Init()
	if len(os.Args) > 1 && programs[os.Args[1]] != nil {
		program := programs[os.Args[1]]
		os.Args = slices.Delete(os.Args, 1, 2)
		os.Exit(program())
	}
	testrun.Overlap()
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

// signalSelf sends a signal to the test process, and so to every running command: the test must not be parallel.
func signalSelf(t *testing.T, s os.Signal) {
	t.Helper()
	self, err := os.FindProcess(os.Getpid())
	require.NoError(t, err)
	require.NoError(t, self.Signal(s))
}
