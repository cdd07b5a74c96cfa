package main

import (
	"context"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/internal/release"
)

const (
	module = "github.com/latchkey-go/latchkey/"
	// commandDir is the package of the command in this tree.
	commandDir = "cmd/internal/cli"
	// overlayDir exists only in the overlay. It is in cmd because helpers of the command's tests import its internals.
	overlayDir = "cmd/internal/released"
)

var (
	// commandDirs are the places that the command's package has had.
	commandDirs = []string{commandDir, "internal/cli", "internal/latchkey"}

	suiteDir     = regexp.MustCompile(`^(client|recipes/\w+)/\w+test$`)
	commandPart  = regexp.MustCompile(`^(?:cmd/)?(internal/(?:daemon|cli/child|cli/cmdutil))$`)
	moduleImport = regexp.MustCompile(`"` + regexp.QuoteMeta(module) + `[\w/]+"`)
	mainClause   = regexp.MustCompile(`(?m)^package main$`)
)

// renamed maps the internal names that earlier command-line tests use to their equivalents in this tree.
var renamed = strings.NewReplacer(
	"child.Init()", "_ = child.Check", // importing the package is enough
	"cmdutil.Endings()", "cmdutil.StopSignals()[:3]",
	"cmdutil.Version", strconv.Quote(release.Current.Version),
)

// role says what a file of a release is used for.
type role string

const (
	unused         role = ""
	helper         role = "helper"
	suite          role = "conformance suite"
	exampleFunc    role = "Example function"
	exampleProgram role = "example program"
	commandTest    role = "command-line test"
)

// file is a Go file of a release.
type file struct {
	dir  string // relative to the root of the release
	name string
	text string
}

// extract writes the tree of a commit into dir, and returns the Go files that have a role.
func extract(ctx context.Context, commit, dir string) ([]file, error) {
	archive := filepath.Join(dir, "release.tar")
	if err := execute(ctx, "git", "archive", "--output", archive, commit); err != nil {
		return nil, err
	}
	if err := execute(ctx, "tar", "-xf", archive, "-C", dir); err != nil {
		return nil, err
	}
	var files []file
	tree := os.DirFS(dir)
	err := fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".go" {
			return err
		}
		text, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		f := file{dir: path.Dir(name), name: path.Base(name), text: string(text)}
		if f.role() != unused {
			files = append(files, f)
		}
		return nil
	})
	return files, err
}

func isInternal(dir string) bool { return slices.Contains(strings.Split(dir, "/"), "internal") }

func (f file) role() role {
	isTest := strings.HasSuffix(f.name, "_test.go")
	switch {
	case isTest && slices.Contains(commandDirs, f.dir):
		return commandTest
	case isTest && isInternal(f.dir):
		return unused
	case isInternal(f.dir):
		return helper
	case strings.HasPrefix(f.dir, "examples/"):
		return exampleProgram
	case !isTest && suiteDir.MatchString(f.dir):
		return suite
	case isTest && strings.Contains(f.text, "\nfunc Example"):
		return exampleFunc
	}
	return unused
}

// overlayPath returns the place of the file in this module. Test files of examples become ordinary files, so that one
// program can import them all.
func (f file) overlayPath() string {
	if f.role() == commandTest {
		return path.Join(commandDir, f.name)
	}
	if stem, ok := strings.CutSuffix(f.name, "_test.go"); ok {
		return path.Join(relocate(f.dir), "test_"+stem+".go")
	}
	return path.Join(relocate(f.dir), f.name)
}

// overlayText returns the text to compile. Its line numbers are the release's.
func (f file) overlayText() string {
	text := mainClause.ReplaceAllString(renamed.Replace(f.text), "package example")
	return moduleImport.ReplaceAllStringFunc(text, func(quoted string) string {
		dir := strings.TrimPrefix(strings.Trim(quoted, `"`), module)
		return `"` + module + resolve(dir) + `"`
	})
}

// resolve returns the package that an import of the release gets: this tree's for the command and for all that is
// exported, including clienttest's Wire and Link, and the release's own for internal helpers.
func resolve(dir string) string {
	switch {
	case commandPart.MatchString(dir):
		return commandPart.ReplaceAllString(dir, "cmd/$1")
	case dir == "internal/release": // has the version that the command prints
		return dir
	case dir == "internal/testing/bubble", dir == "internal/testing/memnet": // have state that this tree's servertest uses
		return dir
	case isInternal(dir):
		return relocate(dir)
	}
	return dir
}

// relocate returns the place of a release's package in this module, where commandDir may import it.
func relocate(dir string) string {
	return path.Join(overlayDir, strings.ReplaceAll(namedDir(dir), "internal", "private"))
}

// namedDir returns dir, or for the root the name of its package. That keeps the root's files out of overlayDir itself,
// which has the generated main package.
func namedDir(dir string) string {
	if dir == "." {
		return path.Base(module)
	}
	return dir
}
