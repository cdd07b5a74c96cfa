package cmdutil

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestSuggest(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"2026-01-02":             "s 2026-01-02",
		"--all":                  "-- s --all",
		"Ada's café":             `s 'Ada'\''s café'`,
		"it's\n1":                `s $'it\047s\0121'`,
		"a\x00":                  "s ID",
		strings.Repeat("-", 201): "s ID",
	} {
		require.Equal(t, "latchkey batch retry "+want, Suggester{}.Suggest("batch retry", Arg{"s", "SET"}, Arg{text, "ID"}))
	}
}

func TestSuggestedCommandKeepsTheClusterAndTheNamespace(t *testing.T) {
	t.Parallel()
	usual := []string{DefaultEndpoint}
	for want, a := range map[string]*App{
		"":                       {Endpoints: []string{"a:1"}, Environ: []string{"LATCHKEY_ENDPOINTS=a:1"}},
		" --endpoints='a:1,b:1'": {Endpoints: []string{"a:1", "b:1"}},
		" --namespace=stage/":    {Endpoints: usual, namespace: "stage/"},
		" --namespace=''":        {Endpoints: usual, Environ: []string{"LATCHKEY_NAMESPACE=stage/"}},
	} {
		require.Equal(t, "latchkey get"+want+" key", a.Suggester().Suggest("get", Arg{Text: "key"}))
	}
}

func TestShellReadsASuggestedCommand(t *testing.T) {
	t.Parallel()
	args := []Arg{{Text: "$(echo a) `echo b` $HOME; * ~ {a,b} # !!"}, {Text: ""}, {Text: "a\n"}, {Text: "\u202e\u00a0\xff"}}
	for b := byte(1); b < 128; b++ {
		args = append(args, Arg{Text: string(rune(b))}, Arg{Text: "'" + string(rune(b)) + `7"`})
	}
	want := "get\x00--\x00"
	for _, arg := range args {
		want += arg.Text + "\x00"
	}
	line := Suggester{}.Suggest("get", args...)
	require.Equal(t, line, oneLine(line))
	script := `latchkey() { printf '%s\0' "$@"; }; ` + line
	out, err := exec.CommandContext(t.Context(), testrun.Program(t, "bash"), "-c", script).Output()
	require.NoError(t, err)
	require.Equal(t, want, string(out))
}
