//go:build integration

package cli

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestRenderChecksAndReloads(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	out := filepath.Join(t.TempDir(), "it's $a.conf")
	render := func(check string) []string {
		return []string{"render", "--template=-", "--out=" + out, "--once", "--check=" + check, "--", "cat", out}
	}
	for _, check := range []string{"grep -q good", "grep -q good {} && true", `grep -q good "{}"`, "grep -q good <'{}'", `test "$(head -c4 {})" = good`,
		"dd 'if={}' 2>/dev/null | grep -q good", `sh -c 'grep -q good "$1"' sh {}`} {
		sh.must("", "put", "k", "good "+check)
		require.Equal(t, "good "+check, sh.must(`{{key "k"}}`, render(check)...))
		require.Empty(t, sh.must(`{{key "k"}}`, render(check)...), "nothing has changed")
		sh.must("", "put", "k", "bad")
		code, reloaded, errOut := sh.run(`{{key "k"}}`, render(check)...)
		require.Equal(t, cmdutil.ExitError, code)
		require.Empty(t, reloaded)
		require.Contains(t, errOut, out+" is unchanged: the check failed: exit code 1")
	}
}

func TestRenderChecksThroughAnotherShell(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	dir := t.TempDir()
	for _, check := range []string{`sh -c 'grep -q good {}'`, `sh -c "grep -q good '{}'"`, `sh -c 'grep -q good "{}"'`} {
		render := func(name string) []string {
			return []string{"render", "--template=-", "--out=" + filepath.Join(dir, name), "--once", "--check=" + check}
		}
		sh.must("good "+check, render("é.conf")...)
		code, _, errOut := sh.run("bad", render("é.conf")...)
		require.Equal(t, cmdutil.ExitError, code, errOut)
		code, _, errOut = sh.run("good", render("two words")...)
		require.Equal(t, cmdutil.ExitUsage, code)
		require.Contains(t, errOut, "pass it as an argument")
	}
}

func TestRenderOnceKeepsALostService(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	const text = `[{{range service "web"}}{{.Addr}}{{end}}]`
	out := filepath.Join(t.TempDir(), "out")
	render := func(keepLost string) []string {
		return []string{"render", "--template=-", "--out=" + out, "--once", "--keep-lost=" + keepLost, "--", "cat", out}
	}
	sh.must("", "put", "web/1", `{"Addr":"a:1"}`)
	require.Equal(t, "[a:1]", sh.must(text, render("1h")...))
	sh.must("", "del", "web/1")
	code, reloaded, errOut := sh.run(text, render("1h")...)
	require.Equal(t, cmdutil.ExitOK, code)
	require.Empty(t, reloaded)
	require.Contains(t, errOut, "keeping its last ones")
	require.Equal(t, "[]", sh.must(text, render("0")...))
}
