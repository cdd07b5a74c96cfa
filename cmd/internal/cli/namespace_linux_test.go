//go:build integration

package cli

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// inNamespaces runs a script as the first process of a new PID namespace, with mounts of its own. Nothing outlives that
// process. In the script, $latchkey runs latchkey, $FIFO is a named pipe, and /proc is still that of the host.
func (s *shell) inNamespaces(script string, variables ...string) (code int, out string) {
	t := s.t
	t.Helper()
	unshare := testrun.Program(t, "unshare")
	flags := []string{"--map-root-user", "--mount", "--pid", "--kill-child", "sh", "-c"}
	ctx, cancel := context.WithTimeout(t.Context(), processPatience)
	defer cancel()
	if out, err := exec.CommandContext(ctx, unshare, append(flags, mountProc)...).CombinedOutput(); err != nil {
		testrun.Missing(t, fmt.Errorf("mount /proc in a new namespace with unshare: %w: %s", err, out))
	}
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(ctx, unshare, append(flags, script)...)
	own := []string{"PATH=" + os.Getenv("PATH"), "latchkey=" + self + " " + asLatchkey, "FIFO=" + clitest.FIFO(t)}
	cmd.Env = slices.Concat(s.app(nil, nil, nil).Environ, own, variables)
	cmd.Dir = t.TempDir()
	output, _ := cmd.CombinedOutput() // the caller checks the code
	require.NoError(t, ctx.Err(), "%s", output)
	return cmd.ProcessState.ExitCode(), string(output)
}

const mountProc = "mount -t proc proc /proc || exit; "

// uselessProcs are the starts of scripts whose /proc does not show their processes, and what a refusal then advises.
var uselessProcs = map[string]struct{ prepare, advice string }{
	"missing":           {"mount -t tmpfs none /proc || exit; ", "mount -t proc proc /proc"},
	"another namespace": {"", "unshare --mount-proc"},
}

// Guarantee of cmd/latchkey: Commands.
func TestHoldersRefuseAUselessProc(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	for name, tt := range uselessProcs {
		for _, holder := range []string{
			"lock l --once-per=1h", "rwlock r", "semaphore s --limit=1", "elect e v", "barrier enter b --count=1",
			"queue work q", "topic work t g",
		} {
			code, out := s.inNamespaces(tt.prepare + "$latchkey " + holder + " -- echo started")
			require.Equal(t, cmdutil.ExitNotExecutable, code, "%s, %s: %s", name, holder, out)
			require.Contains(t, out, tt.advice)
			require.NotContains(t, out, "started")
		}
	}
	require.Empty(t, s.must("", "get", "", "--prefix"), "a refusal has written to the cluster")
}

func TestCommandsThatHoldNothingRunWithAUselessProc(t *testing.T) {
	t.Parallel()
	// The daemon must not keep latchkey waiting, and the rest of the group must get the signal.
	const stopped = `COMMAND=setsid -f sleep 600 >&- 2>&-; sh -c 'trap "echo stopped; exit" TERM; echo >$FIFO; ` +
		`while :; do sleep 0.02; done' 2>&-; true`
	for name, tt := range uselessProcs {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t)
			code, out := s.inNamespaces(tt.prepare + `$latchkey counter next c -- sh -c 'echo $LATCHKEY_COUNTER_FIRST; exit 7'`)
			require.Equal(t, "1\n", out)
			require.Equal(t, 7, code)

			for _, command := range []string{"counter next c", "service register web 127.0.0.1:1 --drain=0"} {
				script := `$latchkey ` + command + ` -- sh -c "$COMMAND" & read started <$FIFO; kill $!; wait $!`
				code, out = s.inNamespaces(tt.prepare+script, stopped)
				require.Contains(t, out, "stopped\n", command)
				require.Equal(t, 143, code, command)
			}
		})
	}
}

// The mounts hide the children files of latchkey and of the watchdog, as a kernel without them would.
func TestCommandIsFoundWithoutChildrenFiles(t *testing.T) {
	t.Parallel()
	const command = `COMMAND=mount -t tmpfs none /proc/$PPID/task || exit
		setsid -f sh -c 'echo $$ >daemon; echo >$FIFO; exec sleep 600' >&- 2>&-; read started <$FIFO
		mkfifo second # $FIFO may still have its first writer, whose close would end the read
		timeout 600 setsid -w sh -c 'echo $$ >job; echo >second; exec sleep 600' & read started <second`
	const script = mountProc + `sh -c 'mount -t tmpfs none /proc/$$/task && exec $latchkey lock l --grace=50ms -- sh -c "$COMMAND"' &&
		for p in daemon job; do kill -0 $(cat $p) 2>&- && echo $p runs || echo $p is gone; done`
	code, out := newShell(t).inNamespaces(script, command)
	require.Zero(t, code, out)
	require.Contains(t, out, "daemon runs\njob is gone\n")
}

// The mount hides the daemon, as hidepid hides ssh-agent and the processes of other users.
func TestDaemonThatProcHidesStays(t *testing.T) {
	t.Parallel()
	const command = `COMMAND=setsid -f sh -c 'mount -t tmpfs none /proc/$$ && echo $$ >daemon; echo >$FIFO; exec sleep 600' >&- 2>&-
		read started <$FIFO; sleep 600 &`
	const script = mountProc + `$latchkey lock l --grace=50ms -- sh -c "$COMMAND" &&
		umount /proc/$(cat daemon) && grep -q '^State:.[RS]' /proc/$(cat daemon)/status`
	code, out := newShell(t).inNamespaces(script, command)
	require.Zero(t, code, out)
}

// kill(2) finds a zombie too, so each loop ends only when its process is reaped.
func TestFirstProcessOfAContainerReapsOrphans(t *testing.T) {
	t.Parallel()
	const orphans = `ORPHANS=(true & echo $! >orphan); setsid -f sh -c 'echo $$ >$FIFO'; read daemon <$FIFO
		for pid in $(cat orphan) $daemon; do while kill -0 $pid 2>&-; do sleep 0.01; done; done; echo reaped`
	for name, script := range map[string]string{
		"of the command": `exec $latchkey lock l -- sh -c "$ORPHANS"`,
		"of another process": `mkfifo start end; (read _ <start; sh -c "$ORPHANS"; echo >end) &
			exec $latchkey lock l -- sh -c 'echo >start; read _ <end'`,
	} {
		code, out := newShell(t).inNamespaces(mountProc+script, orphans)
		require.Equal(t, "reaped\n", out, name)
		require.Zero(t, code, name)
	}
}
