// Package clitest has the helpers that the tests of the commands share.
package clitest

import (
	"bytes"
	"flag"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the golden files in testdata")

// GoldenAnswer prints an answer in each form.
func GoldenAnswer(t *testing.T, name string, make func(output string) cmdutil.Answer) {
	for _, output := range cmdutil.Outputs {
		t.Run(name+"/"+output, func(t *testing.T) {
			var out bytes.Buffer
			a := &cmdutil.App{Out: &out, Output: output}
			require.NoError(t, a.Print(make(output)))
			Golden(t, filepath.Join("testdata", name+"."+output+".txt"), out.Bytes())
		})
	}
}

// Golden compares got with a file, which -rewrite replaces first.
func Golden(t *testing.T, name string, got []byte) {
	t.Helper()
	if *rewrite {
		require.NoError(t, os.WriteFile(name, got, 0o644))
	}
	want, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, string(want), string(got))
}

// Busy is a shell loop that notices signals at once. A shell that waits can miss one that came just before the wait.
const Busy = `while :; do :; done`

// FIFO returns a named pipe on which a shell command can block.
func FIFO(t *testing.T) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "fifo")
	require.NoError(t, exec.CommandContext(t.Context(), "mkfifo", name).Run())
	return name
}

// CatchIgnoredSignals gives SIGHUP and SIGINT their default action in children, also under nohup and in a background job.
// A child inherits that a signal is ignored, but not that it is caught.
//
// Call it in TestMain. signal.Ignored turns false before signal.Notify has installed its handler, so a parallel test
// could start a child in between.
func CatchIgnoredSignals() {
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
}
