//go:build integration

package cli

import (
	"bufio"
	"context"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

func TestElectCommand(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	out := sh.must("input", "elect", "svc", "me", "--", "/bin/sh", "-c",
		`echo "$LATCHKEY_ELECTION_TERM $LATCHKEY_ELECTION_KEY"; cat`)
	require.Regexp(t, `^[1-9][0-9]* svc/[0-9a-f]+\ninput$`, out)
	require.Empty(t, sh.must("", "get", "svc", "--prefix"), "it has resigned")

	code, _, errOut := sh.run("", "elect", "svc", "me", "--", "/bin/sh", "-c", "exit 7")
	require.Equal(t, 7, code)
	require.Empty(t, errOut)
	code, _, errOut = sh.run("", "elect", "svc", "me", "--", "/does/not/exist")
	require.Equal(t, cmdutil.ExitNotFound, code)
	require.Contains(t, errOut, "/does/not/exist")
	for _, args := range [][]string{{"svc"}, {"svc", "me"}, {"svc", "me", "true"}, {"svc", "--", "true"}, {"svc", "me", "--"}} {
		code, _, errOut = sh.run("", append([]string{"elect"}, args...)...)
		require.Equal(t, cmdutil.ExitUsage, code, args)
		require.Contains(t, errOut, "latchkey elect NAME VALUE -- COMMAND")
	}
	require.Equal(t, []string{"svc.unhealthy/last"}, strings.Fields(sh.must("", "get", "svc", "--prefix", "--keys-only")))
}

// untilStopped is a command that says that it runs, and ends on SIGTERM.
func untilStopped(t *testing.T) []string {
	return []string{"--", "/bin/sh", "-c", "trap 'echo bye; exit 0' TERM; echo running; " + clitest.Busy}
}

func TestElectionsAreObserved(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	code, _, errOut := sh.run("", "elect", "observe", "svc", "--once")
	require.Equal(t, cmdutil.ExitError, code)
	require.Contains(t, errOut, "election has no leader")
	require.Empty(t, sh.must("", "elect", "list", "svc"))
	seen, stop := sh.begin("elect", "-l", "svc")
	next := func() string {
		require.True(t, seen.Scan())
		key := seen.Text()
		require.True(t, seen.Scan())
		return key + " " + seen.Text()
	}
	require.Equal(t, " ", next(), "nobody leads")

	pipe := clitest.FIFO(t)
	first, _ := sh.begin("elect", "svc", "a", "--identity=one", "--", "/bin/sh", "-c", "echo running; read x <"+pipe)
	require.True(t, first.Scan())
	require.Regexp(t, `^svc/[0-9a-f]+ a$`, next())
	require.Regexp(t, `^one, leads, [0-9]+, 0, a\n$`, sh.must("", "elect", "list", "svc"))
	object := jsonOf(t, sh.must("", "elect", "observe", "svc", "--once", "--output=json"))
	require.Equal(t, false, object["vacant"])
	require.Equal(t, "a", object["leader"].(map[string]any)["value"])

	code, _, errOut = sh.run("", "elect", "svc", "b", "--wait=50ms", "--", "true")
	require.Equal(t, cmdutil.ExitNotAcquired, code)
	require.Contains(t, errOut, "the wait timed out")
	require.Equal(t, 1, strings.Count(sh.must("", "elect", "list", "svc"), "\n"), "it has left the line")

	require.NoError(t, os.WriteFile(pipe, []byte("go on\n"), 0))
	require.False(t, first.Scan(), "it has ended")
	require.Equal(t, " ", next(), "nobody leads")
	stop()
}

// The leader is asked to step down in favour of another: its command ends, and
// then the other's begins.
func TestElectStepDown(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	first, stop := sh.begin(append([]string{"elect", "svc", "a"}, untilStopped(t)...)...)
	require.True(t, first.Scan())
	r, w, err := os.Pipe()
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	second, ended := bufio.NewScanner(r), make(chan int, 1)
	go func() {
		args := append([]string{"elect", "svc", "b", "--identity=two", "--again"}, untilStopped(t)...)
		ended <- run(ctx, sh.app(strings.NewReader(""), w, w), args)
		_ = w.Close()
	}()
	watch, _ := sh.begin("watch", "svc/", "--prefix", "--rev=1")
	for range 2 * 3 { // both stand
		require.True(t, watch.Scan())
	}
	code, _, errOut := sh.run("", "elect", "step-down", "svc", "--to=nobody")
	require.Equal(t, cmdutil.ExitError, code)
	require.Contains(t, errOut, "candidate not found")
	require.Equal(t, "OK\n", sh.must("", "elect", "step-down", "svc", "--to=two", "--reason=upgrade"))
	require.True(t, first.Scan())
	require.Equal(t, "bye", first.Text())
	require.True(t, first.Scan())
	require.Equal(t, "latchkey: the leadership ended while the command ran: leader was asked to step down: upgrade", first.Text())
	require.False(t, first.Scan())
	require.Equal(t, cmdutil.ExitFailed, stop())

	require.True(t, second.Scan())
	require.Equal(t, "running", second.Text())
	// It stands again when the key is deleted, and runs the command anew.
	require.Equal(t, "1\n", sh.must("", "del", "svc/", "--prefix"))
	for _, line := range []string{"bye", "campaigning again", "running"} {
		require.True(t, second.Scan())
		require.Contains(t, second.Text(), line)
	}
	sh.must("", "elect", "step-down", "svc")
	for _, line := range []string{"bye", "campaigning again", "running"} {
		require.True(t, second.Scan())
		require.Contains(t, second.Text(), line)
	}
	// The end of the context is no signal, which would be passed on to the
	// command; but the command is not run anew after it.
	cancel()
	sh.must("", "elect", "step-down", "svc")
	require.True(t, second.Scan())
	require.Equal(t, "bye", second.Text())
	require.True(t, second.Scan())
	require.Equal(t, "latchkey: the leadership ended while the command ran: leader was asked to step down", second.Text())
	require.False(t, second.Scan())
	require.Equal(t, cmdutil.ExitFailed, <-ended)
}

func TestElectWithoutWaiting(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	require.Equal(t, "led\n", sh.must("", "elect", "svc", "me", "--wait=0", "--", "echo", "led"))
	lines, stop := sh.begin("elect", "svc", "me", "--identity=ann", "--", "/bin/sh", "-c", "echo running; read x <"+clitest.FIFO(t)+"; :")
	require.True(t, lines.Scan())
	require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, "elect", "svc", "me", "--wait=0", "--", "true"), `"ann" leads`)
	sh.fails(cmdutil.ExitNotAcquired, "elect", "svc", "me", "--wait=1us", "--", "true")
	sh.must("", "elect", "step-down", "svc")
	stop()
}
