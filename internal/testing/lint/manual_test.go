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
