//go:build integration

package cli

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

func TestLockCommand(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	out := sh.must("input", "lock", "jobs/a", "--", "/bin/sh", "-c", `echo "$LATCHKEY_LOCK_TOKEN $LATCHKEY_LOCK_KEY"; cat`)
	require.Regexp(t, `^[1-9][0-9]* jobs/a/[0-9a-f]+\ninput$`, out)
	require.Empty(t, sh.must("", "get", "jobs/a", "--prefix"), "the lock is released")

	code, _, errOut := sh.run("", "lock", "jobs/a", "--", "/bin/sh", "-c", "exit 7")
	require.Equal(t, 7, code)
	require.Empty(t, errOut)

	code, _, errOut = sh.run("", "lock", "jobs/a", "--", "/does/not/exist")
	require.Equal(t, cmdutil.ExitNotFound, code)
	require.Contains(t, errOut, "/does/not/exist")
	require.Empty(t, sh.must("", "get", "jobs/a", "--prefix"))
}

func TestLockCommandContends(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	pipe := clitest.FIFO(t)
	lines, _ := sh.begin("lock", "jobs/a", "--", "/bin/sh", "-c", "echo running; read x <"+pipe+"; echo $x")
	require.True(t, lines.Scan())
	require.Equal(t, "running", lines.Text())

	code, _, errOut := sh.run("", "lock", "jobs/a", "--try", "--", "true")
	require.Equal(t, cmdutil.ExitNotAcquired, code)
	require.Contains(t, errOut, `lock "jobs/a" is held by `)
	code, _, errOut = sh.run("", "lock", "jobs/a", "--wait=50ms", "--", "true")
	require.Equal(t, cmdutil.ExitNotAcquired, code)
	require.Regexp(t, `^latchkey: the wait timed out after 50ms: lock "jobs/a" is held by ".+" with key jobs/a/\S+ since \S+Z\n$`, errOut)

	require.NoError(t, os.WriteFile(pipe, []byte("go on\n"), 0))
	require.True(t, lines.Scan())
	require.Equal(t, "go on", lines.Text())
	require.False(t, lines.Scan(), "it has ended")
	sh.must("", "lock", "jobs/a", "--", "true")
}

// Somebody deletes the key: the command is stopped, and the exit code says so.
func TestLockCommandStopsWhatItRunsWhenTheLockIsLost(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	lines, stop := sh.begin("lock", "jobs/a", "--", "/bin/sh", "-c",
		"trap 'echo bye; exit 0' TERM; echo running; "+clitest.Busy)
	require.True(t, lines.Scan())
	require.Equal(t, "1\n", sh.must("", "del", "jobs/a", "--prefix"))
	require.True(t, lines.Scan())
	require.Equal(t, "bye", lines.Text())
	require.True(t, lines.Scan())
	require.Contains(t, lines.Text(), "the lock was lost while the command ran")
	require.False(t, lines.Scan())
	require.Equal(t, cmdutil.ExitFailed, stop())
}
