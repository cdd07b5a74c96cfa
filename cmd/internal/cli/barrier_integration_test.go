//go:build integration

package cli

import (
	"bufio"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

// Two commands begin when both have come, and both ends wait for each other.
func TestBarrierEnter(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	pipe := clitest.FIFO(t)
	script := `echo "$LATCHKEY_BARRIER_INDEX $LATCHKEY_BARRIER_PARTIES $LATCHKEY_BARRIER_GENERATION $LATCHKEY_BARRIER_TOKEN"; `
	first, stop := sh.begin("barrier", "enter", "job", "--count=2", "--", "/bin/sh", "-c", script+"read x <"+pipe+"; echo $x")
	second, stopSecond := sh.begin("barrier", "enter", "job", "--count=2", "--", "/bin/sh", "-c", script+"true")
	require.True(t, first.Scan())
	require.True(t, second.Scan())
	require.Regexp(t, `^[01] 2 [0-9]+ [1-9][0-9]*$`, first.Text())
	require.NotEqual(t, first.Text(), second.Text())
	require.Equal(t, first.Text()[1:], second.Text()[1:])
	require.NoError(t, os.WriteFile(pipe, []byte("go on\n"), 0))
	require.True(t, first.Scan())
	require.False(t, first.Scan())
	require.False(t, second.Scan())
	require.Equal(t, cmdutil.ExitOK, stop())
	require.Equal(t, cmdutil.ExitOK, stopSecond())
	require.Empty(t, sh.must("", "get", "job/", "--prefix"))
}

// A command that fails breaks the barrier, unless the others are to continue without it.
func TestBarrierEnterFails(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for policy, want := range map[string]int{"break": cmdutil.ExitFailed, "shrink": cmdutil.ExitOK} {
		enter := []string{"barrier", "enter", policy, "--count=2", "--on-loss=" + policy}
		failing, stop := sh.begin(append(enter, "--member=ann", "--", "/bin/sh", "-c", "exit 7")...)
		code, _, errOut := sh.run("", append(enter, "--", "true")...)
		require.Equal(t, want, code, errOut)
		require.Equal(t, want != cmdutil.ExitOK, strings.Contains(errOut, `member "ann" failed: its command exited with 7`), errOut)
		require.False(t, failing.Scan())
		require.Equal(t, 7, stop())
	}
}

// A party that stops waiting leaves the barrier intact.
func TestBarrierEnterWithdraws(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	ann, stopAnn := sh.begin(strings.Fields("barrier enter b --count=3 --member=ann -- true")...)
	sh.await("ann", "get b/g/m/ --prefix")
	_, stopBob := sh.begin(strings.Fields("barrier enter b --count=3 --member=bob -- true")...)
	sh.await("bob", "get b/g/m/ --prefix")
	require.NotEqual(t, cmdutil.ExitOK, stopBob())
	cid, stopCid := sh.begin(strings.Fields("barrier enter b --count=3 -- true")...)
	sh.must("", strings.Fields("barrier enter b --count=3 -- true")...)
	require.False(t, ann.Scan() || cid.Scan())
	require.Equal(t, []int{cmdutil.ExitOK, cmdutil.ExitOK}, []int{stopAnn(), stopCid()})
}

// A party that is stopped while it waits for the others to finish is not lost.
func TestBarrierEnterIsStoppedAfterItsCommand(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	pipe := clitest.FIFO(t)
	slow, stopSlow := sh.begin("barrier", "enter", "b", "--count=2", "--", "/bin/sh", "-c", "read x <"+pipe)
	_, stopAnn := sh.begin(strings.Fields("barrier enter b --count=2 --member=ann -- true")...)
	sh.await("ann", "get b/g/a/ --prefix")
	require.NotEqual(t, cmdutil.ExitOK, stopAnn(), "the other has not finished")
	require.NoError(t, os.WriteFile(pipe, []byte("go on\n"), 0))
	require.False(t, slow.Scan(), slow.Text())
	require.Equal(t, cmdutil.ExitOK, stopSlow())
}

// One of two is cut off: the command of the other one is stopped.
func TestBarrierEnterBreaks(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	script := "trap 'echo bye; exit 0' TERM; echo running; " + clitest.Busy
	lines, stop := sh.begin("barrier", "enter", "job", "--count=2", "--", "/bin/sh", "-c", script)
	other, stopOther := sh.begin("barrier", "enter", "job", "--count=2", "--", "/bin/sh", "-c", script)
	require.True(t, lines.Scan())
	require.True(t, other.Scan())
	keys := strings.Fields(sh.must("", "get", "job/g/m/", "--prefix", "--keys-only"))
	require.Len(t, keys, 2)
	require.Equal(t, "1\n", sh.must("", "del", keys[0]))
	for _, one := range []*bufio.Scanner{lines, other} {
		require.True(t, one.Scan())
		require.Equal(t, "bye", one.Text())
		require.True(t, one.Scan())
		require.Contains(t, one.Text(), "the barrier broke while the command ran")
	}
	require.Equal(t, cmdutil.ExitFailed, stop())
	require.Equal(t, cmdutil.ExitFailed, stopOther())
}

func TestCounterNextRunsACommand(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.must("", "counter", "next", "ids", "--count=6")
	code, out, _ := sh.run("", "counter", "next", "ids", "--count=2", "--", "sh", "-c", "echo $LATCHKEY_COUNTER_FIRST $LATCHKEY_COUNTER_LAST; exit 7")
	require.Equal(t, "7 8\n", out)
	require.Equal(t, 7, code)
}
