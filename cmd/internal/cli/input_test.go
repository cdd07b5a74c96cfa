package cli

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestDashIsStandardInput(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	do := func(in, line string) string { return sh.must(in, strings.Fields(line)...) }
	const value = "\ufeffa\r\n\nb\n"
	do("", "queue create q --shards=1")
	do(value, "queue push q < - >")
	do("1\n2\n", "queue push q - --lines")
	require.Equal(t, "<"+value+">12", do("", "queue work q --max=5 --prefetch=1 -- cat"))
	do(value, "topic pub t - --unlimited --dedup-id=x")
	require.Equal(t, value+"\n", do("", "topic sub t --earliest --count=1"))

	do(value, "put k -")
	do(value, "put k new --swap-with-value=-")
	require.Equal(t, "PrevNode.Value: new\n", do("new", "rm k --with-value=-"))

	require.Equal(t, "-7\n", do("\ufeff -7\r\n", "counter set c -"))
	require.Equal(t, "3\n", do("\xff\xfe1\x000\x00", "counter add c -"))
	require.Equal(t, "limit 4\n", do("4\n", "semaphore limit s -"))
	code, _, errOut := sh.run("1\n2\n", "counter", "add", "c", "-")
	require.Equal(t, cmdutil.ExitUsage, code)
	require.Contains(t, errOut, `"1\n2" is not a 64-bit integer`)

	for prefix, line := range map[string]string{"e/": "elect e - -- true", "m/": "service register m h:1 --meta=- -- true"} {
		do(`{"from":"stdin"}`, line)
		require.Contains(t, do("", "watch "+prefix+" --prefix --rev=1 --forever=false"), `{"from":"stdin"}`)
	}

	do("secret\r\n", "user add root --new-user-password=-")
	for _, line := range []string{"role add root", "user grant-role root root", "auth enable", "get k --user=root:secret"} {
		do("", line)
	}
}

// unreadable is the input of a command in a "while read" loop, or under ssh: it belongs to others, and may never end.
type unreadable struct{ t *testing.T }

func (r unreadable) Read([]byte) (int, error) {
	r.t.Error("the standard input was read")
	return 0, io.EOF
}

func TestInheritedInputIsLeftAlone(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for _, line := range []string{
		"put k v", "put k w --swap-with-value=v", "rm k", "queue push q a b", "topic pub t m --unlimited",
		"counter add c", "counter set c 1", "semaphore limit s 1", "user add bob:x", "queue redrive q",
	} {
		require.Equal(t, cmdutil.ExitOK, run(t.Context(), sh.app(unreadable{t}, io.Discard, io.Discard), strings.Fields(line)), line)
	}
}

func TestFlagsInATransactionAreChecked(t *testing.T) {
	t.Parallel()
	code, _, errOut := newShell(t).run("\nget k --rev=-1\n", "txn")
	require.Equal(t, cmdutil.ExitUsage, code)
	require.Contains(t, errOut, "get: --rev -1 is negative")
}

func TestSubscriberSaysWhyItMayGetNothing(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.must("", "topic", "pub", "t", "m", "--unlimited")
	for line, want := range map[string]string{
		"topic sub t --durable=audti": `creating durable subscription "audti" of topic "t"`,
		"topic sub caht/* --match":    `no topic matches "caht/*" yet`,
	} {
		lines, stop := sh.begin(strings.Fields(line)...)
		readUntil(t, lines, want)
		stop()
	}
}

func TestServiceCheckSaysWhyItFails(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	conn, err := net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	defer conn.Close()
	refusing := conn.LocalAddr().String() // no other test can listen there
	lines, stop := sh.begin("service", "register", "mail", refusing, "--check")
	require.True(t, lines.Scan())
	require.Regexp(t, "not registered while --check fails: .*"+refusing, lines.Text())
	stop()
}
