package lint

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// root is the repository, from this package's folder.
const root = "../../.."

// TestUnraced wants the packages that .ci/run does not test with the race detector
// to start no goroutine, in their tests neither.
func TestUnraced(t *testing.T) {
	unraced := ciArray(t, "unraced")
	seen := map[string]bool{}
	for _, s := range sources(t) {
		dir := path.Dir(s.name)
		seen[dir] = true
		if slices.Contains(unraced, dir) && startsGoroutine(s) {
			t.Errorf("%s starts a goroutine, and .ci/run does not test its package with the race detector", s.name)
		}
	}
	for _, dir := range unraced {
		require.True(t, seen[dir], dir)
	}
}

// TestReadmeProgram keeps the program of the README one that compiles.
func TestReadmeProgram(t *testing.T) {
	readme, err := os.ReadFile(filepath.Join(root, "README.md"))
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(readme), "```go\n")
	shown, _, ok := strings.Cut(rest, "```")
	require.True(t, ok)
	text, err := os.ReadFile(filepath.Join(root, "examples", "lock", "main.go"))
	require.NoError(t, err)
	_, program, ok := strings.Cut(string(text), "package main\n")
	require.True(t, ok)
	require.Equal(t, "package main\n"+program, shown)
}

// TestDependencies wants a reason in writing for every direct dependency.
func TestDependencies(t *testing.T) {
	const record = "docs/internals/decisions.md"
	text, err := os.ReadFile(filepath.Join(root, record))
	require.NoError(t, err)
	var mod struct {
		Require []struct {
			Path     string
			Indirect bool
		}
	}
	require.NoError(t, json.Unmarshal(goCommand(t, "mod", "edit", "-json"), &mod))
	require.NotEmpty(t, mod.Require)
	for _, m := range mod.Require {
		if !m.Indirect && !strings.Contains(string(text), "`"+m.Path+"`") {
			t.Errorf("go.mod requires %s, but %s does not say why", m.Path, record)
		}
	}
}

// sources returns every file below root, in a fixed order. The tests share the syntax trees and must not change them.
func sources(t *testing.T) []source {
	t.Helper()
	all, err := sharedSources()
	require.NoError(t, err)
	return all
}

var sharedSources = sync.OnceValues(parseRepository)

func parseRepository() ([]source, error) {
	var all []source
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := entry.Name()
		if entry.IsDir() {
			hidden := strings.HasPrefix(name, ".") || strings.HasPrefix(name, "_") || name == "testdata"
			if path != root && hidden {
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(name, ".go") {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		relative, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		s, err := parse(filepath.ToSlash(relative), text)
		if err != nil {
			return err
		}
		all = append(all, s)
		return nil
	})
	return all, err
}

func parse(name string, text []byte) (source, error) {
	fset := token.NewFileSet()
	syntax, err := parser.ParseFile(fset, name, text, parser.ParseComments|parser.SkipObjectResolution)
	return source{name: name, fset: fset, syntax: syntax}, err
}

// listPackages asks the go command, so that build constraints are respected.
func listPackages(t *testing.T, patterns ...string) []Package {
	t.Helper()
	output := goCommand(t, append([]string{"list", "-json=Name,ImportPath,Deps"}, patterns...)...)
	var packages []Package
	for decoder := json.NewDecoder(bytes.NewReader(output)); ; {
		var p Package
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			return packages
		} else if err != nil {
			t.Fatal(err)
		}
		packages = append(packages, p)
	}
}

func goCommand(t *testing.T, args ...string) []byte {
	t.Helper()
	command := exec.CommandContext(t.Context(), "go", args...)
	command.Dir = root
	var stderr bytes.Buffer
	command.Stderr = &stderr
	output, err := command.Output()
	require.NoErrorf(t, err, "go %s: %s", strings.Join(args, " "), stderr.String())
	return output
}
