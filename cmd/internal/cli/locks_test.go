//go:build integration

package cli

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

// An operator sees a lock, asks its holder and takes it away.
func TestLocksCommand(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	require.Empty(t, sh.must("", "locks", "list"))
	lines, stop := sh.begin("lock", "jobs/a", "--owner=w1", "--info=nightly", "--", "/bin/sh", "-c",
		"trap 'echo bye; exit 0' TERM; echo running; "+clitest.Busy)
	require.True(t, lines.Scan())
	require.Regexp(t, `^jobs/a, w1, [0-9]+, 0, nightly, , \S+Z\n$`, sh.must("", "locks", "list", "jobs/"))
	require.Regexp(t, `^holds, w1, [0-9]+, [0-9a-f]{16}, nightly, , \S+Z\n$`, sh.must("", "locks", "show", "jobs/a"))

	out := sh.must("", "locks", "request-release", "jobs/a", "--by=me", "--reason=now")
	require.Regexp(t, `^lock jobs/a: w1 \(token [0-9]+\) was asked to release it\n$`, out)
	require.True(t, lines.Scan())
	require.Equal(t, "latchkey: release of lock jobs/a was requested by me: now", lines.Text())
	require.Contains(t, sh.must("", "locks", "show", "jobs/a", "--output=json"), `"request":{"by":"me","reason":"now"}`)

	code, _, errOut := sh.run("", "locks", "break", "jobs/a", "--token=1")
	require.Equal(t, cmdutil.ExitError, code)
	require.Equal(t, "latchkey: no holder or waiter of lock jobs/a has the token 1\n", errOut)
	out = sh.must("", "locks", "break", "jobs/a")
	require.Regexp(t, `^lock jobs/a: w1 \(token [0-9]+\) has lost it\n$`, out)
	require.True(t, lines.Scan())
	require.Equal(t, "bye", lines.Text())
	require.True(t, lines.Scan())
	require.Contains(t, lines.Text(), "lock was broken by ")
	require.False(t, lines.Scan())
	require.Equal(t, cmdutil.ExitFailed, stop())
	for _, verb := range []string{"break", "request-release"} {
		code, _, errOut = sh.run("", "locks", verb, "jobs/a")
		require.Equal(t, cmdutil.ExitError, code, errOut)
	}
}

// The session's stop time is a third of the TTL, which is less than the command needs.
func TestBrokenCommandHasItsWholeGrace(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	finished := filepath.Join(t.TempDir(), "finished")
	lines, _ := sh.begin("lock", "jobs/a", "--ttl=6s", "--grace=1m", "--", "/bin/sh", "-c",
		"trap 'sleep 3; touch "+finished+"; exit 0' TERM; echo running; "+clitest.Busy)
	require.True(t, lines.Scan())
	sh.must("", "locks", "break", "jobs/a", "--timeout=2s")
	require.FileExists(t, finished)
	for lines.Scan() {
	}
}

func TestBreakNowDoesNotWaitForTheCommand(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	fifo := clitest.FIFO(t)
	lines, _ := sh.begin("lock", "jobs/a", "--grace=1h", "--", "/bin/sh", "-c", "trap '' TERM; echo running; read x <"+fifo)
	require.True(t, lines.Scan())
	sh.must("", "locks", "break", "jobs/a", "--now")
	require.Empty(t, sh.must("", "locks", "list"))
	require.NoError(t, os.WriteFile(fifo, []byte("\n"), 0o600))
	for lines.Scan() {
	}
}

// A command that yields is stopped when somebody asks, and whoever asks can wait
// for that.
func TestLockCommandYields(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	lines, stop := sh.begin("lock", "jobs/a", "--yield", "--delay=1m", "--", "/bin/sh", "-c",
		"trap 'echo bye; exit 0' TERM; echo running; "+clitest.Busy)
	require.True(t, lines.Scan())
	sh.must("", "locks", "request-release", "jobs/a", "--by=me", "--wait")
	require.Empty(t, sh.must("", "locks", "list"))
	require.True(t, lines.Scan())
	require.Equal(t, "latchkey: release of lock jobs/a was requested by me", lines.Text())
	require.True(t, lines.Scan())
	require.Equal(t, "bye", lines.Text())
	require.True(t, lines.Scan())
	require.Contains(t, lines.Text(), "its release was requested by me")
	require.False(t, lines.Scan())
	require.Equal(t, cmdutil.ExitFailed, stop())
	sh.must("", "lock", "jobs/a", "--delay=1m", "--try", "--", "true")

	watched, end := sh.begin("locks", "watch", "jobs/a")
	require.True(t, watched.Scan())
	require.Equal(t, "jobs/a, , , 0, , , ", watched.Text())
	sh.must("", "lock", "jobs/a", "--owner=w2", "--", "true")
	require.True(t, watched.Scan())
	require.Contains(t, watched.Text(), "jobs/a, ")
	end()
}

// Those who have permits yield too, and whoever asks need not know what it is.
func TestSemaphoreCommandYields(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	lines, stop := sh.begin("semaphore", "builds", "--limit=2", "--yield", "--", "/bin/sh", "-c",
		"trap 'echo bye; exit 0' TERM; echo running; "+clitest.Busy)
	require.True(t, lines.Scan())
	sh.must("", "locks", "request-release", "builds", "--by=me", "--wait")
	require.True(t, lines.Scan())
	require.Equal(t, "latchkey: release of lock builds was requested by me", lines.Text())
	require.True(t, lines.Scan())
	require.Equal(t, "bye", lines.Text())
	require.True(t, lines.Scan())
	require.False(t, lines.Scan())
	require.Equal(t, cmdutil.ExitFailed, stop())
	require.Empty(t, sh.must("", "semaphore", "list", "builds")[len("0 of 0\n"):])
}

// Every signal goes to the command, not the first alone, and how it ends then is our exit code.
func TestLockPassesSignalsOn(t *testing.T) {
	sh := newShell(t)
	// The condition is not in the trap: a signal during one makes dash take the wrong side of an && in it.
	lines, stop := sh.begin("lock", "jobs/a", "--", "/bin/sh", "-c",
		`n=0; trap 'n=$((n+1)); echo $n' TERM INT QUIT; echo 0; while [ $n -lt 3 ]; do :; done; exit 1`)
	for n, s := range []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT} {
		require.True(t, lines.Scan())
		require.Equal(t, strconv.Itoa(n), lines.Text())
		signalSelf(t, s)
	}
	require.True(t, lines.Scan())
	require.False(t, lines.Scan())
	require.Equal(t, 1, stop())
	require.Empty(t, sh.must("", "locks", "list"))
}

// No time to wait is enough for what is free.
func TestLockWithoutTimeToWait(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	require.Equal(t, "held\n", sh.must("", "lock", "jobs/a", "--wait=0", "--", "echo", "held"))
	lines, _ := sh.begin("lock", "jobs/a", "--", "/bin/sh", "-c", "echo held; read x <"+clitest.FIFO(t))
	require.True(t, lines.Scan())
	code, _, _ := sh.run("", "lock", "jobs/a", "--wait=0", "--", "echo", "held")
	require.Equal(t, cmdutil.ExitNotAcquired, code)
	sh.must("", "locks", "break", "jobs/a")
	for lines.Scan() {
	}
}

func TestLocksListNamesWhatItOmits(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	defer sh.hold("lock a/mutex")()
	defer sh.hold("rwlock b/rw --shared")()
	defer sh.hold("semaphore c/permits --limit=2")()
	require.Contains(t, sh.must("", "locks", "list", "a/"), "a/mutex")
	for _, prefix := range []string{"", "b/", "c/"} {
		require.Contains(t, sh.fails(cmdutil.ExitOK, "locks", "list", prefix), "read-write locks and semaphores are not listed", prefix)
	}
}
