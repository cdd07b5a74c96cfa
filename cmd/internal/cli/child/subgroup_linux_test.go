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
	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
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

// polledLease never ends, and reports each time that Run reads it.
type polledLease chan struct{}

func (polledLease) Expiring() bool { return false }

func (l polledLease) Remaining() time.Duration {
	select {
	case l <- struct{}{}:
	default:
	}
	return time.Hour
}

func (l polledLease) awaitSearch() {
	for range 4 {
		<-l
	}
}

func TestWatchdogKillsProgramBehindTimeout(t *testing.T) {
	t.Parallel()
	g, lines := script(t, "timeout -s KILL 60 "+wrapped(`trap "" TERM`))
	polled := make(polledLease)
	g.Lease = polled
	g.Supervisor = new(Supervisor)
	defer g.Supervisor.Close()
	result := start(t.Context(), t.Context(), g)
	awaitExit := clitest.WatchExit(t, nextPID(t, lines))
	polled.awaitSearch()
	endOrders(t, &g.Supervisor.watchdog)
	awaitExit()
	require.Equal(t, 137, (<-result).code)
}

// A script that notices the end of another group runs its next line, which may start a group that is not known.
func TestNoScriptContinuesWhileItIsKilled(t *testing.T) {
	// $0 is the script, and $1 the number of groups that are still to start.
	const last = `if [ $1 = 0 ]; then echo started; exec sleep 60; fi; `
	const next = `timeout 60 sh -c "$0" "$0" $(($1 - 1))`
	scripts := map[string]string{
		"waits for its child":   last + next + `; echo continued`,
		"reads from its parent": last + `sleep 60 | ` + next + ` & read line; echo continued`,
	}
	triggers := map[string]func(*testing.T, *process){
		"after the grace": func(_ *testing.T, p *process) { p.kill() },
		"at the deadline": func(_ *testing.T, p *process) { p.killAt(time.Now().Add(20 * time.Millisecond)) },
		"when the orders end": func(t *testing.T, p *process) {
			p.killAt(time.Time{})
			endOrders(t, &p.supervisor.watchdog)
		},
	}
	for what, text := range scripts {
		for when, trigger := range triggers {
			t.Run(what+"/"+when, func(t *testing.T) {
				for range 5 { // a fault shows only if a script is scheduled between two signals
					p, lines := startNestedScripts(t, text, 20)
					trigger(t, p)
					continued := lines.Scan()
					require.False(t, continued, lines.Text())
					require.EqualError(t, p.wait(), "signal: killed")
					p.supervisor.Close()
				}
			})
		}
	}
}

// startNestedScripts starts a script that calls itself in depth subgroups, and returns when they are all known.
func startNestedScripts(t *testing.T, text string, depth int) (p *process, lines *bufio.Scanner) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", text, text, strconv.Itoa(depth))
	_, err := cmd.StdinPipe() // stays open and empty
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	supervisor := new(Supervisor)
	t.Cleanup(supervisor.Close)
	p, err = supervisor.start(cmd, time.Time{}, func(note string) { t.Error(note) })
	require.NoError(t, err)
	lines = bufio.NewScanner(out)
	require.Equal(t, "started", nextLine(t, lines))
	p.subgroups.search()
	require.Len(t, p.subgroups.groups, depth)
	return p, lines
}

// endOrders closes the watchdog's pipe, as the death of this process does.
func endOrders(t *testing.T, w *watchdog) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	require.NoError(t, w.orders.Close())
	w.orders = nil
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

func TestDaemonsStay(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		starter string
		end     syscall.Signal // SIGUSR1 is a normal end
		stays   bool
	}{
		{"timeout 60", unix.SIGUSR1, true},
		{"timeout 60", unix.SIGKILL, false},
		{"setsid", unix.SIGKILL, true},
	} {
		g, lines := script(t, `trap exit USR1; echo $$; `+tt.starter+` sh -c 'echo $$; exec sleep 60' 2>&- & `+idle)
		polled := make(polledLease)
		g.Lease = polled
		result := start(t.Context(), t.Context(), g)
		first := nextPID(t, lines)
		program := nextPID(t, lines)
		polled.awaitSearch()
		require.NoError(t, unix.Kill(first, tt.end))
		require.NoError(t, (<-result).err)
		require.Equal(t, tt.stays, runs(program), "%+v", tt)
		if tt.stays {
			require.NoError(t, unix.Kill(program, unix.SIGKILL))
		}
	}
}

func TestReusedGroupIDIsNotSignalled(t *testing.T) {
	t.Parallel()
	runner, _ := startRunner(t, time.Hour, "exec sleep 60")
	g := group{Key: groupKey{ID: int64(runner.Process.Pid), Started: startTime(runner.Process.Pid)}}
	require.GreaterOrEqual(t, g.Key.Started, startTime(os.Getpid()))
	require.True(t, g.signal(0))
	g.Key.Started--
	require.False(t, g.signal(0))
}

func TestReusedGroupIDWithoutALeaderIsNotSignalled(t *testing.T) {
	t.Parallel()
	before := ticksNow() - 1
	daemon := exec.CommandContext(t.Context(), "sh", "-c", "sleep 60 &")
	daemon.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, daemon.Run())
	g := group{Key: groupKey{ID: int64(daemon.Process.Pid), Started: before}, Seen: before}
	require.False(t, g.signal(0))
	g.Seen = ticksNow()
	require.True(t, g.signal(unix.SIGKILL))
}
