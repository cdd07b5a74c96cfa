package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

func TestRenderReadsTemplatesHoweverTheyWereSaved(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "put", "web/1", `{"Addr":"a:1"}`)
		const clean = "é {\n{{- range service \"web\"}}\n  {{.Addr}};\n{{- end}}\n\n}\n"
		windows := strings.ReplaceAll(clean, "\n", "\r\n")
		utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(windows)
		require.NoError(t, err)
		for _, saved := range []string{clean, windows, "\ufeff" + windows, strings.ReplaceAll(clean, "\n", "\r"), utf16} {
			require.Equal(t, "é {\n  a:1;\n\n}\n", sh.must(saved, "render", "--template=-", "--out=-", "--once"), "%q", saved)
		}
	})
}

func TestRenderRefuses(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := &shell{t, memnet.Addr(t)}
		dir := t.TempDir()
		for name, text := range map[string]string{"t": `{{key "k"}}`, "empty": "\n", "typo": `{{servise "a"}}`, "out": "old"} {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
		}
		line := func(s string) []string { return strings.Fields("render " + strings.ReplaceAll(s, "@", dir+"/")) }
		for args, want := range map[string]string{
			"--template=@t":                               "takes --template and --out",
			"--template=@t --out=@out true":               "after --",
			"--template=@t --out=@t":                      "is the same file",
			"--template=@t --out=-":                       "needs --once",
			"--template=@t --out=- --once --keep-lost=1s": "no effect",
			"--template=@missing --out=@out":              "no such file",
			"--template=@empty --out=@out":                "is empty",
			"--template=@typo --out=@out":                 `typo:1: function "servise" not defined`,
		} {
			require.Contains(t, sh.fails(cmdutil.ExitUsage, line(args)...), want)
		}
		require.Contains(t, sh.fails(cmdutil.ExitNotFound, line("--template=@t --out=@out -- @missing")...), "cannot run")
		require.Contains(t, sh.fails(cmdutil.ExitError, line("--template=@t --out=@missing/out")...), "directory of")
		require.Contains(t, sh.fails(cmdutil.ExitError, line("--template=@t --out=@out --once --timeout=50ms")...), "is a member running")
		kept, err := os.ReadFile(filepath.Join(dir, "out"))
		require.NoError(t, err)
		require.Equal(t, "old", string(kept))
	})
}

func TestServiceListWithoutAName(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		require.JSONEq(t, `{"services":[]}`, sh.must("", "service", "list", "--output=json"))
		for _, key := range []string{"web/1", "web/2", "api/v2/1", "two\nlines/1"} {
			sh.must("", "put", key, `{"Addr":"a:1"}`)
		}
		require.Equal(t, "api/v2\n\"two\\nlines\"\nweb\n", sh.must("", "service", "list"))
	})
}

func TestJSONMayHaveAByteOrderMark(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		const object = `{"Addr":"a:1"}`
		render := func(text string) string { return sh.must(text, "render", "--template=-", "--out=-", "--once") }
		for _, saved := range []encoding.Encoding{
			unicode.UTF8BOM, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
		} {
			value, err := saved.NewEncoder().String(object)
			require.NoError(t, err)
			sh.must(value, "put", "k", "-")
			require.Equal(t, "a:1", render(`{{(fields (key "k")).Addr}}`), saved)
		}

		sh.must("\ufeff"+object, "put", "web/1", "-")
		require.Equal(t, "a:1", render(`{{range services}}{{range service .}}{{.Addr}}{{end}}{{end}}`))
		sh.must("", "service", "drain", "web", "1")
		require.Contains(t, sh.must("", "service", "list", "web"), "draining")

		meta, err := new(cmdutil.App).TextValue(t.Context(), "--meta", "\ufeff"+object)
		require.NoError(t, err)
		require.Equal(t, object, meta)
	})
}
