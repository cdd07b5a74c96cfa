//go:build integration

package cli

import (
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
