package cli

import (
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/daemon"
)

// The stage compat of .ci/run runs this file on the last release's pages, without the package's other test files.

var (
	// programName is where a command begins: at the start of a line or of a code span, after an operator of the shell,
	// or with a path. A line that starts with a bar is a row of a table, and no pipeline.
	programName = regexp.MustCompile("(?m)(?:^ *|^[^|\n]+\\| |[`(]|&& |\\d\\) | /|/bin/)latchkey [a-z]")
	quotedWord  = regexp.MustCompile(`'[^'\n]*'|"[^"\n]*"|\$\([^)\n]*\)`)
	commandEnd  = regexp.MustCompile("[`#;&)\n]| -- | \\|")
	commandName = regexp.MustCompile(`^[a-z][a-z-]*(?: [a-z][a-z-]*)*`)
	flagName    = regexp.MustCompile("[ `]--([a-z][a-z0-9-]*)")
	commandRow  = regexp.MustCompile("(?m)^\\| `([^`]+)`.* \\| (.*) \\|$")
	flagRow     = regexp.MustCompile("(?m)^\\| (`--[^`]+`) ")
)

func TestManualCommandsExist(t *testing.T) {
	repository := os.DirFS("../../..")
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "clients/*/README.md", "examples/README.md", "interop/README.md", "tests/README.md"} {
		names, err := fs.Glob(repository, pattern)
		require.NoError(t, err)
		require.NotEmpty(t, names, pattern)
		for _, name := range names {
			text, err := fs.ReadFile(repository, name)
			require.NoError(t, err)
			for _, line := range commandLines(string(text)) {
				t.Run(name+"/"+line, func(t *testing.T) { require.NoError(t, checkCommandLine(line)) })
			}
		}
	}
}

// TestManualTablesExist reads the generated tables, which also have what no example uses.
func TestManualTablesExist(t *testing.T) {
	page, err := os.ReadFile("../../../docs/cli.md")
	require.NoError(t, err)
	_, tables, _ := strings.Cut(string(page), "\n## Commands\n")
	rows := commandRow.FindAllStringSubmatch(tables, -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		name := commandName.FindString(row[1])
		t.Run(name, func(t *testing.T) {
			_, arguments, _ := newRoot(&cmdutil.App{}).Find(strings.Fields(name))
			require.Empty(t, arguments, "unknown command")
			require.NoError(t, checkCommandLine(name+" "+row[2]))
		})
	}

	page, err = os.ReadFile("../../../docs/flags.md")
	require.NoError(t, err)
	rows = flagRow.FindAllStringSubmatch(string(page), -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		line := "server " + strings.Trim(row[1], "`")
		t.Run(line, func(t *testing.T) { require.NoError(t, checkCommandLine(line)) })
	}
}

// commandLines returns what follows "latchkey" in each command of a page, without quoted words and a child's command.
func commandLines(page string) []string {
	page = strings.ReplaceAll(page, "\\\n", "")
	var lines []string
	for _, at := range programName.FindAllStringIndex(page, -1) {
		line, _, _ := strings.Cut(page[at[1]-1:], "\n")
		line = quotedWord.ReplaceAllString(line, "_")
		lines = append(lines, strings.TrimSpace(commandEnd.Split(line, 2)[0]))
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

// checkCommandLine returns an error unless the line's command exists and has each of the line's flags.
func checkCommandLine(line string) error {
	root := newRoot(&cmdutil.App{})
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	c, arguments, _ := root.Find(strings.Fields(commandName.FindString(line)))
	isGroup := c.HasSubCommands() && !strings.Contains(c.Use, " ")
	if c.Hidden || isGroup && len(arguments) > 0 {
		return fmt.Errorf("latchkey %s: unknown command", line)
	}
	for _, m := range flagName.FindAllStringSubmatch(line, -1) {
		name := m[1]
		isServerFlag := c.Name() == "server" && daemon.HasFlag(name)
		if name != "help" && c.Flag(name) == nil && !isServerFlag {
			return fmt.Errorf("%s has no flag --%s", c.CommandPath(), name)
		}
	}
	return nil
}

func TestCommandLines(t *testing.T) {
	for page, want := range map[string][]string{
		"latchkey put k 'a; b' \\\n--ttl=5 # --no":           {"put k _ --ttl=5"},
		"Run `latchkey get k` with `--rev`.":                 {"get k"},
		"latchkey lock l -- ls --all && latchkey del k":      {"del k", "lock l"},
		"ls | latchkey txn | jq --tab":                       {"txn"},
		`[ "$(latchkey get k)" = v ]`:                        {"get k"},
		"docker exec a /latchkey health":                     {"health"},
		"| 125 | latchkey could not start, so latchkey ends": nil,
	} {
		require.Equal(t, want, commandLines(page), page)
	}
}

func TestCheckCommandLine(t *testing.T) {
	for line, exists := range map[string]bool{
		"get k --prefix --help": true,
		"endpoint":              true,
		"elect leader":          true,
		"server --name=a":       true,
		"fetch k":               false,
		"endpoint fetch":        false,
		"grpc-proxy":            false,
		"get k --ttl=5":         false,
		"server --prefix":       false,
	} {
		require.Equal(t, exists, checkCommandLine(line) == nil, line)
	}
}
