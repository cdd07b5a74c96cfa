//go:build integration

package manual

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// root is the repository, from this package's directory.
const root = "../.."

var (
	fencedBlock = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```")
	firstWord   = regexp.MustCompile(`\A(?:\s*//.*\n)*\s*(package main\n|\w*)`)
)

// page is the Go code of one Markdown page.
type page struct {
	name     string
	snippets string // as declarations
	files    []file
}

// file is a block that is a complete program or test file.
type file struct {
	isTest bool
	source string
	output string // what the page shows after a program
}

func readPages(t *testing.T) []page {
	t.Helper()
	repository := os.DirFS(root)
	var pages []page
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/recipes/*.md"} {
		names, err := fs.Glob(repository, pattern)
		require.NoError(t, err)
		require.NotEmpty(t, names, pattern)
		for _, name := range names {
			text, err := fs.ReadFile(repository, name)
			require.NoError(t, err)
			pages = append(pages, parsePage(name, string(text)))
		}
	}
	return pages
}

func parsePage(name, text string) page {
	p := page{name: strings.ToLower(strings.TrimSuffix(path.Base(name), ".md"))}
	blocks := fencedBlock.FindAllStringSubmatch(text, -1)
	offsets := fencedBlock.FindAllStringIndex(text, -1)
	for i, block := range blocks {
		language, code := block[1], block[2]
		if language != "go" {
			continue
		}
		// With this directive, the compiler's errors name the line of the page.
		line := 2 + strings.Count(text[:offsets[i][0]], "\n")
		source := fmt.Sprintf("\n//line %s:%d\n%s", name, line, code)
		switch firstWord.FindStringSubmatch(code)[1] {
		case "package main\n":
			program := file{source: source}
			if i+1 < len(blocks) && blocks[i+1][1] == "text" {
				program.output = blocks[i+1][2]
			}
			p.files = append(p.files, program)
		case "package":
			p.files = append(p.files, file{isTest: true, source: source})
		case "func", "type":
			p.snippets += source
		default:
			p.snippets += "func _() error {" + source + "return nil\n}\n"
		}
	}
	return p
}

func TestParsePage(t *testing.T) {
	fence := func(language, code string) string { return "```" + language + "\n" + code + "\n```\n" }
	text := fence("go", "// Hello prints.\npackage main") + fence("text", "hello") + fence("go", "package mail") +
		fence("sh", "ls") + fence("go", "type T int") + fence("go", "work()")
	require.Equal(t, page{
		name:     "a",
		snippets: "\n//line docs/a.md:15\ntype T int\nfunc _() error {\n//line docs/a.md:18\nwork()\nreturn nil\n}\n",
		files: []file{
			{source: "\n//line docs/a.md:2\n// Hello prints.\npackage main\n", output: "hello\n"},
			{source: "\n//line docs/a.md:9\npackage mail\n", isTest: true},
		},
	}, parsePage("docs/a.md", text))
}
