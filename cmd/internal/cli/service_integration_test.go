//go:build integration

package cli

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

func TestServiceRegister(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	out := sh.must("input", "service", "register", "mail", "h:1", "--id=a", "--zone=east", "--weight=3", `--meta={"shard":7}`,
		"--app-version=1.2", "--", "/bin/sh", "-c", `echo "$LATCHKEY_SERVICE_ID"; cat`)
	require.Equal(t, "a\ninput", out)
	require.Empty(t, sh.must("", "get", "mail/", "--prefix"), "it is taken out")

	code, _, errOut := sh.run("", "service", "register", "mail", "h:1", "--", "/bin/sh", "-c", "exit 7")
	require.Equal(t, 7, code)
	require.Empty(t, errOut)
	code, _, errOut = sh.run("", "service", "register", "mail", "h:1", "--", "/does/not/exist")
	require.Equal(t, cmdutil.ExitNotFound, code)
	require.Contains(t, errOut, "/does/not/exist")
	code, _, errOut = sh.run("", "service", "register", "mail//", "h:1", "--", "true")
	require.Equal(t, cmdutil.ExitFailed, code)
	require.Contains(t, errOut, "invalid name")
	require.Equal(t, []string{"mail.unhealthy/last"}, strings.Fields(sh.must("", "get", "mail", "--prefix", "--keys-only")))
}

func TestFailedCommandOfALeaderOrInstanceIsRecorded(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	for name, command := range map[string]string{
		"e": "elect e value", "s": "service register s h:1", "checked": "service register checked --check " + l.Addr().String(),
	} {
		args := append(strings.Fields(command), "--", "/bin/sh", "-c")
		code, _, _ := sh.run("", append(args, "exit 0")...)
		require.Zero(t, code, command)
		require.Empty(t, sh.must("", "get", name+".unhealthy/last"), command)
		code, _, _ = sh.run("", append(args, "exit 7")...)
		require.Equal(t, 7, code, command)
		require.Contains(t, sh.must("", "get", name+".unhealthy/last"), "exited with code 7", command)
	}
}

func TestServiceSaysThatItMayNotStoreItsFailure(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for _, command := range []string{
		"user add root:top", "role add root", "user grant-role root root", "user add mail:secret", "role add mail",
		"role grant-permission mail readwrite mail/ --prefix", "user grant-role mail mail", "auth enable",
	} {
		sh.must("", strings.Fields(command)...)
	}
	code, _, errOut := sh.run("", "service", "register", "mail", "h:1", "--user=mail:secret", "--", "/bin/sh", "-c", "exit 7")
	require.Equal(t, 7, code)
	require.Regexp(t, `cannot store the command's failure.*mail\.unhealthy/last.*permission denied`, errOut)
}

func TestServiceWhoseCommandFailsIsLost(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]struct {
		code  int
		event string
	}{
		"exit 0": {0, "left"}, "exit 7": {7, "lost"}, "kill -KILL $$": {137, "lost"},
	} {
		sh := newShell(t)
		events, _ := sh.begin("service", "watch", "mail", "--output=json")
		gate := filepath.Join(t.TempDir(), "gate")
		lines, stop := sh.begin("service", "register", "mail", "h:1", "--ttl=1h", "--", "/bin/sh", "-c",
			`until [ -e "$0" ]; do sleep 0.01; done; `+script, gate)
		require.True(t, events.Scan())
		require.Equal(t, "joined", jsonOf(t, events.Text())["event"])
		require.NoError(t, os.WriteFile(gate, nil, 0o600))
		event := "changed"
		for event == "changed" && events.Scan() {
			event = jsonOf(t, events.Text())["event"].(string)
		}
		require.Equal(t, want.event, event, script)
		require.False(t, lines.Scan())
		require.Equal(t, want.code, stop(), script)
		require.Empty(t, sh.must("", "get", "mail/", "--prefix"), script)
	}
}

// What is registered is listed and watched, and one that is drained from elsewhere
// ends.
func TestServiceDrain(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	events, _ := sh.begin("service", "watch", "mail", "--output=json")
	next := func(want string) {
		t.Helper()
		require.True(t, events.Scan())
		e := jsonOf(t, events.Text())
		require.Equal(t, want, e["event"].(string)+" "+e["state"].(string))
		require.Equal(t, "a", e["id"])
		require.Equal(t, "east", e["zone"])
	}
	lines, stop := sh.begin("service", "register", "mail", "h:1", "--id=a", "--zone=east", "--drain=0s", "--", "/bin/sh", "-c",
		"trap 'echo bye; exit 3' TERM; echo running; "+clitest.Busy)
	require.True(t, lines.Scan())
	require.Equal(t, "running", lines.Text())
	next("joined up")
	require.Equal(t, "a, h:1, up\n", sh.must("", "service", "list", "mail"))
	code, _, errOut := sh.run("", "service", "register", "mail", "h:2", "--id=a")
	require.Equal(t, cmdutil.ExitFailed, code)
	require.Contains(t, errOut, `id "a" belongs to another instance, at "h:1"`)

	require.Equal(t, "Instance a drains\n", sh.must("", "service", "drain", "mail", "a"))
	next("changed draining")
	require.True(t, lines.Scan())
	require.Equal(t, "bye", lines.Text())
	require.False(t, lines.Scan())
	require.Equal(t, 3, stop())
	next("left draining")
	code, _, errOut = sh.run("", "service", "drain", "mail", "a")
	require.Equal(t, cmdutil.ExitError, code)
	require.Contains(t, errOut, "drain mail/a: no instance")
}

// Somebody else takes the id: the command is stopped.
func TestServiceRegisterStopsWhatItRunsWhenTheIDIsLost(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	lines, stop := sh.begin("service", "register", "mail", "h:1", "--id=a", "--", "/bin/sh", "-c",
		"trap 'echo bye; exit 0' TERM; echo running; "+clitest.Busy)
	require.True(t, lines.Scan())
	sh.must("", "put", "mail/a", `{"Op":0,"Addr":"h:2"}`)
	require.True(t, lines.Scan())
	require.Equal(t, "bye", lines.Text())
	require.True(t, lines.Scan())
	require.Contains(t, lines.Text(), `id "a" belongs to another instance, at "h:2"`)
	require.False(t, lines.Scan())
	require.Equal(t, cmdutil.ExitFailed, stop())
	require.Equal(t, "a, h:2, up\n", sh.must("", "service", "list", "mail"), "the other one is left alone")
}

// Without a command: until interrupted. With a check: only while it is listening.
func TestServiceRegisterAlone(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	addr := l.Addr().String()
	lines, stop := sh.begin("service", "register", "mail", addr, "--check", "--id=a", "--drain=0s")
	require.True(t, lines.Scan())
	require.Equal(t, "a", lines.Text())
	require.Equal(t, "a, "+addr+", up\n", sh.must("", "service", "list", "mail"))
	sh.must("", "service", "drain", "mail", "a")
	require.False(t, lines.Scan())
	require.Equal(t, cmdutil.ExitOK, stop())
	require.Empty(t, sh.must("", "service", "list", "mail"))
}
