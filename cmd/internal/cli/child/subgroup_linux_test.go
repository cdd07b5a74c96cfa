//go:build integration

package child

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestProgramBehindTimeoutIsStopped(t *testing.T) {
	t.Parallel()
	t.Run("by a signal", func(t *testing.T) {
		g, lines := script(t, "timeout 60 "+wrapped(`trap "echo clean; exit" TERM`))
		g.ErrOut = nil // Run would wait for a pipe
		ctx, interrupt := context.WithCancelCause(t.Context())
		result := start(ctx, t.Context(), g)
		program := nextPID(t, lines)
		interrupt(cmdutil.Interrupted{Signal: syscall.SIGTERM})
		require.Equal(t, 143, (<-result).code)
		require.False(t, runs(program))
		require.Equal(t, "clean", nextLine(t, lines))
	})
	t.Run("after the grace", func(t *testing.T) {
		g, lines := script(t, "timeout -s KILL 60 "+wrapped(`trap "" TERM`))
		g.Grace = pollEvery
		held, lose := context.WithCancelCause(t.Context())
		result := start(t.Context(), held, g)
		program := nextPID(t, lines)
		lose(errTaken)
		require.ErrorIs(t, (<-result).err, errTaken)
		require.False(t, runs(program))
	})
}

// A script that notices the end of another group runs its next line, which may start a group that is not known.
//
// Guarantee of cmd/latchkey: Commands.
func TestNoScriptContinuesWhileItIsKilled(t *testing.T) {
	// $0 is the script, and $1 the number of groups that are still to start.
	const last = `if [ $1 = 0 ]; then echo started; exec sleep 60; fi; `
	const next = `timeout 60 sh -c "$0" "$0" $(($1 - 1))`
	scripts := map[string]string{
		"waits for its child":   last + next + `; echo continued`,
		"reads from its parent": last + `sleep 60 | ` + next + ` & read line; echo continued`,
	}
	triggers := map[string]func(*testing.T, *process){
		"after the grace":     func(_ *testing.T, p *process) { p.kill() },
		"at the deadline":     func(_ *testing.T, p *process) { p.killAt(time.Now().Add(20 * time.Millisecond)) },
		"when the orders end": func(_ *testing.T, p *process) { p.watchdog.link.Close() },
		"at Close":            func(_ *testing.T, p *process) { p.supervisor.Close() },
	}
	for what, text := range scripts {
		for when, trigger := range triggers {
			t.Run(what+"/"+when, func(t *testing.T) {
				for range 5 { // a fault shows only if a script is scheduled between two signals
					p, lines := startNestedScripts(t, text, 20)
					trigger(t, p)
					continued := lines.Scan()
					require.False(t, continued, lines.Text())
					<-p.gone
					code, err := p.wait()
					require.NoError(t, err)
					require.Equal(t, 137, code)
					p.supervisor.Close()
				}
			})
		}
	}
}

// startNestedScripts starts a script that calls itself in depth subgroups.
func startNestedScripts(t *testing.T, text string, depth int) (p *process, lines *bufio.Scanner) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", text, text, strconv.Itoa(depth))
	in, open, err := os.Pipe() // stays open and empty
	require.NoError(t, err)
	out, theirs, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { _, _, _ = in.Close(), open.Close(), out.Close() })
	defer theirs.Close()
	cmd.Stdin, cmd.Stdout = in, theirs
	supervisor := new(Supervisor)
	t.Cleanup(supervisor.Close)
	never := func() time.Time { return time.Time{} }
	p, err = supervisor.start(cmd, never, func(note string) { t.Error(note) })
	require.NoError(t, err)
	lines = bufio.NewScanner(out)
	require.Equal(t, "started", nextLine(t, lines))
	return p, lines
}

func TestGroupWithoutALeaderIsStopped(t *testing.T) {
	t.Parallel()
	// The pipeline's first process leads its group. The loop waits until that process is reaped.
	g, lines := script(t, `set -m; echo $BASHPID | { read leader; while kill -0 $leader; do :; done; echo $BASHPID; sleep 60; }`)
	g.Argv[0] = "bash"
	g.ErrOut = nil // Run would wait for a pipe
	held, lose := context.WithCancelCause(t.Context())
	result := start(t.Context(), held, g)
	program := nextPID(t, lines)
	lose(errTaken)
	require.ErrorIs(t, (<-result).err, errTaken)
	require.False(t, runs(program))
}
