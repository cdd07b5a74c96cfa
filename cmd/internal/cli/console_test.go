//go:build integration

package cli

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// consolePage waits for the URL that a command prints, and returns a page below it.
func consolePage(t *testing.T, lines *bufio.Scanner, page string) string {
	for !strings.HasPrefix(lines.Text(), "Console: ") {
		require.True(t, lines.Scan(), "no URL was printed")
	}
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	res, err := web.Get(strings.TrimPrefix(lines.Text(), "Console: ") + page)
	require.NoError(t, err)
	body, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	return string(body)
}

func TestConsoleCommand(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.must("", "put", "app/greeting", "hello")
	lines, stop := s.begin("console", "--listen=127.0.0.1:0", "--namespace=app/", "--read-only")
	page := consolePage(t, lines, "key?key=greeting")
	require.Contains(t, page, "hello")
	require.Contains(t, page, "read-only")
	require.Zero(t, stop())

	code, _, errOut := s.run("", "console", "--listen=2390")
	require.Equal(t, 2, code)
	require.Contains(t, errOut, "HOST:PORT")
}

// No machine has this address, so a console that accepts it fails to listen.
const unassignedAddress = "--listen=192.0.2.1:2390"

func TestConsoleRefusesAPublicAddressWithoutALogin(t *testing.T) {
	s := newShell(t)
	expect := func(want string, args ...string) {
		t.Helper()
		code, _, errOut := s.run("", args...)
		require.NotZero(t, code, args)
		require.Contains(t, errOut, want, args)
	}
	const refused, accepted = "pass --allow-anonymous", "--listen chooses another address"
	for _, command := range []string{"console", "demo"} {
		t.Setenv("LATCHKEY_CONSOLE_ALLOW_ANONYMOUS", "")
		for _, listen := range []string{"--listen=:0", "--listen=0.0.0.0:0", "--listen=[::]:0", unassignedAddress} {
			expect(refused, command, listen)
		}
		expect(accepted, command, unassignedAddress, "--allow-anonymous")
		t.Setenv("LATCHKEY_CONSOLE_ALLOW_ANONYMOUS", "true")
		expect(accepted, command, unassignedAddress)
		expect(refused, command, unassignedAddress, "--allow-anonymous=false")
		t.Setenv("LATCHKEY_CONSOLE_ALLOW_ANONYMOUS", "maybe")
		expect(`"maybe" must be true or false`, command, unassignedAddress)
	}

	t.Setenv("LATCHKEY_CONSOLE_ALLOW_ANONYMOUS", "")
	expect(refused, "console", unassignedAddress, "--read-only")
	expect(refused, "console", unassignedAddress, "--user=root:secret")
	lines, stop := s.begin("console", "--listen=localhost:0")
	require.Contains(t, consolePage(t, lines, "metrics"), "latchkey_sample_success")
	require.Zero(t, stop())

	s.must("", "user", "add", "root:secret")
	s.must("", "user", "grant-role", "root", "root")
	s.must("", "auth", "enable")
	expect(accepted, "console", unassignedAddress)
}

func TestDemoCleansUp(t *testing.T) {
	dir := t.TempDir()
	s := newShell(t)
	t.Setenv("TMPDIR", dir)
	t.Setenv("LATCHKEY_NAMESPACE", "other/") // which is meant for another cluster
	lines, stop := s.begin("demo", "--listen=127.0.0.1:0")
	require.Contains(t, consolePage(t, lines, "metrics"), `latchkey_queue_jobs{queue="thumbnails",state="ready"}`)
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, files, 1)
	require.Zero(t, stop())
	files, err = os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, files)
}
