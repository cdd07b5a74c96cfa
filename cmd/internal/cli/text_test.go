package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInvalidTextIsRefusedAndNamed(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		const windows1252 = "Jos\xe9"
		file := filepath.Join(t.TempDir(), "saved")
		require.NoError(t, os.WriteFile(file, []byte("\n"+windows1252), 0o600))
		for line, name := range map[string]string{
			"queue push q --lines":                     "standard input: line 1",
			"topic pub t --unlimited":                  "standard input: line 1",
			"counter set c -":                          "standard input: line 1",
			"user add ann":                             "standard input: line 1",
			"user add ann:" + windows1252:              "the password",
			"get k --user=ann:" + windows1252:          "the password",
			"service register s a:1 --meta=\"\xe9\"":   "--meta",
			"render --out=- --once --template=" + file: file + ": line 2",
		} {
			code, out, complaint := sh.run(windows1252, strings.Fields(line)...)
			require.NotZero(t, code, line)
			require.Empty(t, out, line)
			require.Contains(t, complaint, name+": not valid text: save it as UTF-8", line)
		}
	})
}

func TestValuesStayBytes(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for _, value := range []string{"Jos\xe9\x00", "\ufeffa", "\xff\xfea\x00"} {
			sh.must(value, "put", "k", "-")
			require.Equal(t, value+"\n", sh.must("", "get", "k", "--print-value-only"))
		}
		sh.must("{\"Addr\":\"a:1\",\"Metadata\":\"Jos\xe9\"}", "put", "web/1", "-")
		require.Contains(t, sh.must("", "service", "list", "web"), "a:1")
	})
}
