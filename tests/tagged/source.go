package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

const (
	modulePrefix = "github.com/latchkey-go/latchkey/"
	testrunDir   = "internal/testing/testrun"
)

var (
	constraintWithTag = regexp.MustCompile(`(?m)^//go:build .*\bintegration\b`)
	testName          = regexp.MustCompile(`^(Test|Fuzz|Example)`)
)

// readModule reads the Go files of the packages that ./... matches.
func readModule(module fs.FS) (*graph, error) {
	g := &graph{users: make(map[symbol][]symbol)}
	err := fs.WalkDir(module, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && isOutsideModule(module, name):
			return fs.SkipDir
		case path.Ext(name) != ".go":
			return nil
		}
		text, err := fs.ReadFile(module, name)
		if err != nil {
			return err
		}
		return readFile(g, name, string(text))
	})
	return g, err
}

func isOutsideModule(module fs.FS, dir string) bool {
	base := path.Base(dir)
	if base == "testdata" || base[0] == '.' || base[0] == '_' {
		return true
	}
	_, err := fs.Stat(module, path.Join(dir, "go.mod"))
	return err == nil
}

// file adds the declarations of one source file to a graph.
type file struct {
	graph     *graph
	name      string
	text      string
	tagged    bool
	positions *token.File
	imports   map[string]string // the directories of the module's packages, by their names in this file
}

func readFile(g *graph, name, text string) error {
	fset := token.NewFileSet()
	syntax, err := parser.ParseFile(fset, name, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	f := file{
		graph:     g,
		name:      name,
		text:      text,
		tagged:    constraintWithTag.MatchString(text),
		positions: fset.File(syntax.Pos()),
		imports:   moduleImports(syntax),
	}
	ast.Inspect(syntax, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			f.addFunction(node)
		case *ast.TypeSpec:
			f.addDeclaration(node.Name.Name, node)
		case *ast.ValueSpec:
			for _, name := range node.Names {
				f.addDeclaration(name.Name, node)
			}
		default:
			return true
		}
		return false
	})
	return nil
}

func moduleImports(syntax *ast.File) map[string]string {
	imports := make(map[string]string)
	for _, spec := range syntax.Imports {
		dir, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), modulePrefix)
		if !ok {
			continue
		}
		name := path.Base(dir)
		if spec.Name != nil {
			name = spec.Name.Name
		}
		imports[name] = dir
	}
	return imports
}

func (f file) local(name string) symbol { return symbol{dir: path.Dir(f.name), name: name} }

func (f file) addFunction(function *ast.FuncDecl) {
	if function.Recv != nil {
		receiver, _, _ := strings.Cut(f.source(function.Recv.List[0].Type), "[")
		f.addDeclaration(strings.TrimPrefix(receiver, "*"), function)
		return
	}
	name := function.Name.Name
	f.addDeclaration(name, function)
	if !strings.HasSuffix(f.name, "_test.go") || !testName.MatchString(name) || name == "TestMain" {
		return
	}
	test := f.local(name)
	f.graph.tests = append(f.graph.tests, test)
	f.graph.addUse(test, f.local("TestMain"))
	f.graph.addUse(test, f.local("init"))
	if strings.HasPrefix(name, "Example") {
		f.graph.addUse(test, tag) // see testrun.ExamplesNeedRealTime
	}
}

func (f file) addDeclaration(name string, declaration ast.Node) {
	user := f.local(name)
	if f.tagged {
		f.graph.addUse(user, tag)
	}
	var visit func(ast.Node) bool
	visit = func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.Ident:
			f.graph.addUse(user, f.local(node.Name))
		case *ast.SelectorExpr:
			if used, ok := f.imported(node); ok {
				f.graph.addUse(user, used)
			}
			ast.Inspect(node.X, visit)
			return false
		case *ast.CallExpr:
			if f.isSizeWithoutEffect(node) {
				ast.Inspect(node.Args[0], visit)
				return false
			}
		}
		return true
	}
	ast.Inspect(declaration, visit)
}

// imported resolves a name of another package of the module.
func (f file) imported(selector *ast.SelectorExpr) (symbol, bool) {
	dir, ok := f.imports[f.source(selector.X)]
	name := selector.Sel.Name
	if dir == testrunDir {
		return tag, name == "Size" || name == "Sample" || name == "Integration" || name == "RealTime"
	}
	return symbol{dir: dir, name: name}, ok
}

// isSizeWithoutEffect reports a call of testrun.Size that has the same value with the tag and without it.
func (f file) isSizeWithoutEffect(call *ast.CallExpr) bool {
	function, _, _ := strings.Cut(f.source(call.Fun), "[")
	return function == "testrun.Size" && len(call.Args) == 3 && f.source(call.Args[0]) == f.source(call.Args[1])
}

func (f file) source(node ast.Node) string {
	return f.text[f.positions.Offset(node.Pos()):f.positions.Offset(node.End())]
}
