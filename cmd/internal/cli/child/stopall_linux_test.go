// With cgo, the watchdog cannot wait for its signal handlers, and can lose the race that this file tests.

//go:build integration && !cgo

package child

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// A service manager signals every process of a unit. The program's parent can then end before latchkey's order arrives,
// which here it never does.
func TestSignalToAllProcessesLeavesNoDaemon(t *testing.T) {
	t.Parallel()
	for _, s := range []syscall.Signal{unix.SIGTERM, unix.SIGINT} {
		for range 10 { // the watchdog may notice the parent's end before its own signal
			g, lines := script(t, `echo $PPID; echo $$; exec setsid -w sh -c 'echo $$; exec sleep 60'`)
			g.ErrOut = nil // Run would wait for a pipe
			result := start(t.Context(), t.Context(), g)
			watchdog := nextPID(t, lines)
			parent := nextPID(t, lines)
			program := nextPID(t, lines)
			require.NoError(t, unix.Kill(watchdog, s))
			require.NoError(t, unix.Kill(parent, s))
			require.Equal(t, 128+int(s), (<-result).code)
			stays := runs(program)
			if stays {
				require.NoError(t, unix.Kill(program, unix.SIGKILL))
			}
			require.False(t, stays, s)
		}
	}
}
