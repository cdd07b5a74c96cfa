package lint

import (
	"go/ast"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	fencedBlock = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	heading     = regexp.MustCompile(`(?m)^#+ (.+)$`)
	link        = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
	testName    = regexp.MustCompile("`(Test[A-Z]\\w*)(?:/([\\w/]+))?`")
	commandLine = regexp.MustCompile("(?m)(?:^ *|`)latchkey ([a-z][^`#\n]*)")
	subcommand  = regexp.MustCompile(`^[a-z][a-z-]*$`)
	flagName    = regexp.MustCompile("[ `](--[a-z][a-z-]+)")
)

// manual returns the text of each page, by its path in the repository.
func manual(t *testing.T) map[string]string {
	t.Helper()
	repository := os.DirFS(root)
	pages := make(map[string]string)
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "clients/*/README.md", "examples/README.md", "interop/README.md", "tests/README.md"} {
		names, err := fs.Glob(repository, pattern)
		require.NoError(t, err)
		require.NotEmpty(t, names, pattern)
		for _, name := range names {
			text, err := fs.ReadFile(repository, name)
			require.NoError(t, err)
			pages[name] = string(text)
		}
	}
	return pages
}

// hasAnchor reports whether a heading of the page has the anchor, as GitHub derives it.
func hasAnchor(page, anchor string) bool {
	for _, m := range heading.FindAllStringSubmatch(fencedBlock.ReplaceAllString(page, ""), -1) {
		if strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}

func TestHasAnchor(t *testing.T) {
	const page = "# Title\n\n## A re-created `Txn`, again\n\n```sh\n# comment\n```\n"
	require.True(t, hasAnchor(page, "a-re-created-txn-again"))
	require.False(t, hasAnchor(page, "comment"))
}

func TestManualLinksResolve(t *testing.T) {
	pages := manual(t)
	for name, text := range pages {
		for _, m := range link.FindAllStringSubmatch(fencedBlock.ReplaceAllString(text, ""), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(m[1], "#")
			target := name
			if file != "" {
				target = path.Join(path.Dir(name), file)
			}
			if _, err := os.Stat(filepath.Join(root, target)); err != nil {
				t.Errorf("%s links to %s, which does not exist", name, m[1])
			} else if anchor != "" && !hasAnchor(pages[target], anchor) {
				t.Errorf("%s links to %s, but that page has no such heading", name, m[1])
			}
		}
	}
}

// TestManualNamesExistingTests also finds the subtests of the recipes' suites, whose names are string literals.
func TestManualNamesExistingTests(t *testing.T) {
	tests, literals := make(map[string]bool), make(map[string]bool)
	for _, s := range sources(t) {
		ast.Inspect(s.syntax, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if s.isTest() && n.Recv == nil {
					tests[n.Name.Name] = true
				}
			case *ast.BasicLit:
				literals[strings.Trim(n.Value, `"`)] = true
			}
			return true
		})
	}
	for name, text := range manual(t) {
		for _, m := range testName.FindAllStringSubmatch(text, -1) {
			if !tests[m[1]] || m[2] != "" && !literals[m[2]] {
				t.Errorf("%s names %s, which is not a test", name, m[0])
			}
		}
	}
}

// TestManualCommandsExist checks the commands and flags in examples against the pages that are generated from the program.
func TestManualCommandsExist(t *testing.T) {
	pages := manual(t)
	_, commands, found := strings.Cut(pages["docs/cli.md"], "\n## Commands\n")
	require.True(t, found)
	generated := commands + pages["docs/flags.md"]
	known := map[string]bool{"--help": true}
	for _, m := range flagName.FindAllStringSubmatch(generated, -1) {
		known[m[1]] = true
	}
	for name, text := range pages {
		if path.Base(name) == "flags.md" {
			continue
		}
		for _, m := range commandLine.FindAllStringSubmatch(strings.ReplaceAll(text, "\\\n", ""), -1) {
			line, _, _ := strings.Cut(m[1], " -- ")
			if !listsCommand(generated, strings.Fields(line)) {
				t.Errorf("%s: latchkey %s: unknown command", name, line)
			}
			for _, flag := range flagName.FindAllStringSubmatch(line, -1) {
				if !known[flag[1]] {
					t.Errorf("%s: latchkey %s: unknown flag %s", name, line, flag[1])
				}
			}
		}
	}
}

// listsCommand reports whether a generated page has the command with which the words begin. Deprecated commands are not
// listed. A second word is a subcommand if the page shows the first only with subcommands.
func listsCommand(page string, words []string) bool {
	has := func(name, next string) bool {
		return regexp.MustCompile("`" + regexp.QuoteMeta(name) + next).MatchString(page)
	}
	name := words[0]
	if len(words) > 1 && subcommand.MatchString(words[1]) && !has(name, "(`| [^a-z])") {
		name += " " + words[1]
	}
	return has(name, "[ `]")
}

func TestListsCommand(t *testing.T) {
	const page = "| `endpoint status` |\n| `elect NAME` |\n| `elect list NAME` |\n| `health` |\n"
	for line, want := range map[string]bool{
		"health":          true,
		"cluster-health":  false,
		"endpoint":        true,
		"endpoint --help": true,
		"endpoint status": true,
		"endpoint health": false,
		"elect leader":    true,
	} {
		require.Equal(t, want, listsCommand(page, strings.Fields(line)), line)
	}
}

// TestTroubleshootingQuotesTheCode keeps the messages in the troubleshooting table searchable.
func TestTroubleshootingQuotesTheCode(t *testing.T) {
	var code strings.Builder
	for _, s := range sources(t) {
		ast.Inspect(s.syntax, func(n ast.Node) bool {
			if literal, ok := n.(*ast.BasicLit); ok {
				code.WriteString(literal.Value)
			}
			return !s.isTest()
		})
	}
	_, section, _ := strings.Cut(manual(t)["docs/runbook.md"], "\n## Messages\n")
	section, _, _ = strings.Cut(section, "\n## ")
	rows := regexp.MustCompile(`(?m)^\| ([^|]+) \|`).FindAllStringSubmatch(section, -1)
	require.Greater(t, len(rows), 10)
	for _, row := range rows[1:] {
		if !strings.Contains(code.String(), row[1]) {
			t.Errorf("docs/runbook.md quotes %q, which no message contains", row[1])
		}
	}
}
