//go:build integration

package cli

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

// hold runs a command line with a command that lasts until release is called.
func (s *shell) hold(line string) (release func()) {
	s.t.Helper()
	pipe := clitest.FIFO(s.t)
	lines, stop := s.begin(append(strings.Fields(line), "--", "/bin/sh", "-c", "echo running; read x <"+pipe)...)
	require.True(s.t, lines.Scan())
	require.Equal(s.t, "running", lines.Text())
	return func() {
		require.NoError(s.t, os.WriteFile(pipe, []byte("\n"), 0))
		for lines.Scan() {
		}
		stop()
	}
}

// waits has a row for each command whose --wait is a duration, but for step-down, batch wait and rate wait, which have
// their own tests.
var waits = []struct{ line, rival, named string }{
	{"lock l -- true", "lock l --owner=ann", `held by "ann"`},
	{"rwlock r -- true", "rwlock r --shared --owner=ann", `held by "ann"`},
	{"rwlock r --shared -- true", "rwlock r --owner=ann", `held by "ann"`},
	{"semaphore s --limit=2 -- true", "semaphore s --limit=2 --weight=2 --owner=ann", `held by "ann"`},
	{"elect e v -- true", "elect e host-7 --identity=ann", `"ann" leads election "e" with the value "host-7"`},
	{"barrier enter b --count=1 -- true", "barrier enter b --count=1 --member=ann", `in use by the previous round: "ann"`},
	{"barrier wait ready", "", `gate "ready" is closed`},
}

func TestWaitGetsWhatIsFreeAndNamesWhatIsNot(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	tested := map[string]bool{"latchkey elect step-down": true, "latchkey batch wait": true, "latchkey rate wait": true}
	for _, tt := range waits {
		c, _, _ := newRoot(&cmdutil.App{}).Find(strings.Fields(tt.line))
		tested[c.CommandPath()] = true
		for _, wait := range []string{"-1s", "0", "1us"} {
			sh.must("", withWait(tt.line, wait)...)
		}
		release := func() { sh.must("", "barrier", "open", "ready") }
		if tt.rival == "" {
			sh.must("", "barrier", "hold", "ready")
		} else {
			release = sh.hold(tt.rival)
		}
		for _, wait := range []string{"-1s", "0", "1us", "50ms"} {
			require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, withWait(tt.line, wait)...), tt.named, "%s: %s", tt.line, wait)
		}
		lines, stop := sh.begin(withWait(tt.line, "10m")...)
		release()
		for lines.Scan() {
		}
		require.Equal(t, cmdutil.ExitOK, stop(), tt.line)
	}
	eachCommand(newRoot(&cmdutil.App{}), func(c *cobra.Command) {
		if f := c.Flags().Lookup("wait"); f != nil && f.Value.Type() == "duration" {
			require.True(t, tested[c.CommandPath()], "waits has no row for %s", c.CommandPath())
		}
	})
}

// Permits are not held or released, so no row of waits fits. Only in real time does a request outlast the shortest wait.
func TestRateWaitGetsWhatIsFreeAndNamesWhatIsNot(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	const line = "rate wait crm acme --rate=1/h --burst=5"
	limits := []string{"-1s", "0", "1us", "1ms", "50ms"}
	for _, wait := range limits {
		sh.must("", withWait(line, wait)...)
	}
	for _, wait := range limits {
		require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, withWait(line, wait)...), "rate limit reached", wait)
	}
}

// await repeats a command line until its output contains a text.
func (s *shell) await(want, line string) {
	s.t.Helper()
	for deadline := time.Now().Add(time.Minute); !strings.Contains(s.must("", strings.Fields(line)...), want); {
		require.True(s.t, time.Now().Before(deadline), "%s does not print %s", line, want)
	}
}

func TestExpiredWaitNamesTheCurrentObstacle(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	defer sh.hold("rwlock r --shared --owner=ann")()
	defer sh.hold("rwlock r --shared --owner=bob")()
	require.Regexp(t, `held by "ann" .*, and by 1 more`, sh.fails(cmdutil.ExitNotAcquired, withWait("rwlock r -- true", "10ms")...))

	sh.must("", "semaphore", "limit", "s", "0")
	require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, withWait("semaphore s -- true", "10ms")...), "is paused")

	lines, _ := sh.begin("lock", "l", "--delay=1m", "--", "/bin/sh", "-c", "echo running; read x <"+clitest.FIFO(t))
	require.True(t, lines.Scan())
	sh.must("", "lease", "revoke", strings.TrimSpace(strings.TrimPrefix(sh.must("", "get", "l/", "--prefix", "--keys-only"), "l/")))
	for lines.Scan() {
	}
	require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, withWait("lock l --delay=1m -- true", "10ms")...), "lock delay")
}

// A party that cannot enter at once does not join.
func TestOnlyTheLastPartyEntersWithoutWaiting(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	const enter = "barrier enter b --count=3 -- true"
	ann, stopAnn := sh.begin(withWait("barrier enter b --count=3 --member=ann -- true", "10m")...)
	sh.await("ann", "get b/g/m/ --prefix")
	require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, withWait(enter, "0")...), `lacks 1 of 3 parties; arrived: "ann", this process`)
	bob, stopBob := sh.begin(withWait("barrier enter b --count=3 --member=bob -- true", "10m")...)
	sh.await("bob", "get b/g/m/ --prefix")
	sh.must("", withWait(enter, "0")...)
	require.False(t, ann.Scan() || bob.Scan())
	require.Equal(t, []int{cmdutil.ExitOK, cmdutil.ExitOK}, []int{stopAnn(), stopBob()})
	require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, withWait(enter, "10ms")...), "lacks 2 of 3 parties")
}

func TestRestartedCandidateLeadsWithoutWaiting(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	lines, _ := sh.begin(append(strings.Fields("elect e old --identity=ann"), untilStopped(t)...)...)
	require.True(t, lines.Scan())
	sh.must("", withWait("elect e new --identity=ann -- true", "0")...)
	for lines.Scan() {
	}
}

func TestStepDownWait(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	lines, _ := sh.begin(append(strings.Fields("elect e v"), untilStopped(t)...)...)
	require.True(t, lines.Scan())
	require.Equal(t, "OK\n", sh.must("", "elect", "step-down", "e", "--wait=0"))
	for lines.Scan() {
	}

	pipe := clitest.FIFO(t)
	lines, _ = sh.begin("elect", "e", "v", "--identity=ann", "--grace=1h", "--", "/bin/sh", "-c", "trap '' TERM; echo running; read x <"+pipe)
	require.True(t, lines.Scan())
	require.Regexp(t, `did not step down within 50ms.*"ann" leads`, sh.fails(cmdutil.ExitError, "elect", "step-down", "e", "--wait=50ms"))
	require.NoError(t, os.WriteFile(pipe, []byte("\n"), 0))
	for lines.Scan() {
	}
}

// The candidate bob consists of its keys alone, so it never yields.
func TestHandOverWait(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	first, _ := sh.begin(append(strings.Fields("elect e v"), untilStopped(t)...)...)
	require.True(t, first.Scan())
	leases := make(map[string]string)
	for _, id := range []string{"bob", "cy"} {
		lease := strings.Fields(sh.must("", "lease", "grant", "600"))[1]
		key := strings.TrimLeft(lease, "0")
		sh.must("", "put", "e/"+key, id, "--lease="+lease)
		sh.must("", "put", "e.prio/"+key, `{"id":"`+id+`"}`, "--lease="+lease)
		leases[id] = lease
	}
	request, _ := sh.begin("elect", "step-down", "e", "--to=cy", "--wait=1m")
	for first.Scan() {
	}

	const waiting = `waits for the candidate "bob" to yield`
	require.Regexp(t, `no candidate has taken over within 50ms: a handover is in progress.*`+waiting,
		sh.fails(cmdutil.ExitError, "elect", "step-down", "e", "--to=cy", "--wait=50ms"))
	require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, withWait("elect e v -- true", "0")...), waiting)
	require.Contains(t, sh.fails(cmdutil.ExitError, "elect", "observe", "e", "--once"), "no leader")
	require.NotContains(t, sh.must("", "elect", "list", "e"), "leads")

	sh.must("", "lease", "revoke", leases["cy"])
	require.True(t, request.Scan())
	require.Regexp(t, `candidate not found.*"bob" leads`, request.Text())
}
