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

// A script that outlives its child runs its next line, which may start a group that the watchdog does not know.
func TestWatchdogKillsScriptsBeforeTheirChildren(t *testing.T) {
	for name, trigger := range map[string]func(*testing.T, *process){
		"at the deadline": func(_ *testing.T, p *process) { p.killAt(time.Now().Add(20 * time.Millisecond)) },
		"when the orders end": func(t *testing.T, p *process) {
			p.killAt(time.Time{})
			endOrders(t, &p.supervisor.watchdog)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for range 10 { // a wrong order shows only if a script is scheduled between two signals
				p, lines := startNestedScripts(t, 20)
				trigger(t, p)
				continued := lines.Scan()
				require.False(t, continued, lines.Text())
				require.EqualError(t, p.wait(), "signal: killed")
				p.supervisor.Close()
			}
		})
	}
}

// startNestedScripts starts scripts that each run the next one in a new group, and print a line when it has ended.
func startNestedScripts(t *testing.T, depth int) (p *process, lines *bufio.Scanner) {
	t.Helper()
	// $0 is this script, and $1 the number of groups that are still to start.
	const nested = `
		if [ $1 = 0 ]; then echo started; exec sleep 60; fi
		timeout 60 sh -c "$0" "$0" $(($1 - 1))
		echo continued`
	cmd := exec.CommandContext(t.Context(), "sh", "-c", nested, nested, strconv.Itoa(depth))
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	supervisor := new(Supervisor)
	t.Cleanup(supervisor.Close)
	p, err = supervisor.start(cmd, time.Time{}, func(note string) { t.Error(note) })
	require.NoError(t, err)
	lines = bufio.NewScanner(out)
	require.Equal(t, "started", nextLine(t, lines))
	p.subgroups.search(p.id)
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
