//go:build integration

package child

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child/procfs"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// inOwnSession prints the ids of the watchdog, of a parent, and of a program that is a daemon once that parent has ended.
const inOwnSession = `echo $PPID; echo $$; exec setsid -w sh -c 'echo $$; exec sleep 60'`

// A service manager signals every process of a unit. The program's parent can then end before latchkey's order arrives,
// which here it never does.
func TestSignalToAllProcessesLeavesNoDaemon(t *testing.T) {
	t.Parallel()
	for _, s := range []syscall.Signal{unix.SIGTERM, unix.SIGINT} {
		for range 10 { // the watchdog may notice the parent's end before its own signal
			g, lines := script(t, inOwnSession)
			g.ErrOut = nil // Run would wait for a pipe
			result := start(t.Context(), t.Context(), g)
			watchdog := nextPID(t, lines)
			parent := nextPID(t, lines)
			program := nextPID(t, lines)
			require.NoError(t, unix.Kill(watchdog, s))
			require.NoError(t, unix.Kill(parent, s))
			require.Equal(t, 128+int(s), (<-result).code)
			requireStopped(t, program)
		}
	}
}

// On a busy host, the thread that has taken the watchdog's signal can lose the CPU before it has handled that signal.
func TestSignalToAllProcessesCountsWhileItsHandlerIsDelayed(t *testing.T) {
	t.Parallel()
	g, lines := script(t, inOwnSession)
	g.ErrOut = nil // Run would wait for a pipe
	result := start(t.Context(), t.Context(), g)
	watchdog := nextPID(t, lines)
	parent := nextPID(t, lines)
	program := nextPID(t, lines)
	terminateSlowly(t, watchdog, func() {
		require.NoError(t, unix.Kill(parent, unix.SIGTERM))
		select {
		case <-result:
			requireStopped(t, program)
			t.Fatal("the command ended before the watchdog had handled its signal")
		case <-time.After(200 * time.Millisecond):
		}
	})
	require.Equal(t, 128+int(unix.SIGTERM), (<-result).code)
	requireStopped(t, program)
}

// terminateSlowly makes a thread of a Go process take SIGTERM, and keeps that thread from handling it until meanwhile returns.
func terminateSlowly(t *testing.T, pid int, meanwhile func()) {
	t.Helper()
	others := slices.DeleteFunc(procfs.Threads(pid), func(thread int) bool { return thread == pid })
	thread := slices.Min(others) // the runtime's monitor, without which the goroutines still run

	runtime.LockOSThread() // a tracer is a thread
	defer runtime.UnlockOSThread()
	err := unix.PtraceSeize(thread)
	if errors.Is(err, unix.EPERM) {
		testrun.Missing(t, fmt.Errorf("ptrace: %w", err))
	}
	require.NoError(t, err)
	defer func() {
		// unix.PtraceDetach would discard the signal.
		_, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_DETACH, uintptr(thread), 0, uintptr(unix.SIGTERM), 0, 0)
		require.Zero(t, errno)
	}()

	require.NoError(t, unix.Tgkill(pid, thread, unix.SIGTERM))
	var status unix.WaitStatus
	_, err = unix.Wait4(thread, &status, unix.WALL, nil)
	require.NoError(t, err)
	require.Equal(t, unix.SIGTERM, status.StopSignal())
	meanwhile()
}

// requireStopped fails the test if a program still runs, and then kills it.
func requireStopped(t *testing.T, program int) {
	t.Helper()
	stays := runs(program)
	if stays {
		require.NoError(t, unix.Kill(program, unix.SIGKILL))
	}
	require.False(t, stays, "the program was taken for a daemon")
}
