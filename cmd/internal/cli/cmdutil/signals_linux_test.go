//go:build integration

package cmdutil_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// asStubborn is the argument with which the test program catches signals, and does not end at the first.
const asStubborn = "as-stubborn"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == asStubborn {
		cmdutil.CatchSignals(context.Background(), cmdutil.StopSignals())
		fmt.Println("ready")
		<-time.After(time.Minute)
		return
	}
	clitest.CatchIgnoredSignals()
	m.Run()
}

func TestLaterInterruptEndsTheProcess(t *testing.T) {
	for name, tt := range map[string]struct{ trap, want string }{
		"foreground":     {"trap - INT", "signal: interrupt"},
		"background job": {"trap '' INT", "exit status 130"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), "sh", "-c", tt.trap+`; exec "$0" "$1"`, os.Args[0], asStubborn)
			out, err := cmd.StdoutPipe()
			require.NoError(t, err)
			require.NoError(t, cmd.Start())
			require.True(t, bufio.NewScanner(out).Scan())
			go func() {
				for backoff.Sleep(t.Context(), 100*time.Millisecond) {
					_ = cmd.Process.Signal(syscall.SIGINT) // it fails once the process has ended
				}
			}()
			require.EqualError(t, cmd.Wait(), tt.want)
		})
	}
}
