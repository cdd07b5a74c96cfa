package lint

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestExamplesArePrograms requires that a reader can copy each example of an exported package from pkg.go.dev and run it.
func TestExamplesArePrograms(t *testing.T) {
	checked := make(map[string]bool) // the directories that have examples
	for _, s := range sources(t) {
		dir := path.Dir(s.name)
		if !s.isTest() || isInternal(dir) || !declaresExample(s) {
			continue
		}
		checked[dir] = true
		text, err := os.ReadFile(filepath.Join(root, s.name))
		require.NoError(t, err)
		for _, fault := range checkExamples(t, s.name, string(text)) {
			t.Error(fault)
		}
	}
	require.Contains(t, checked, "recipes/queue")
	require.Contains(t, checked, "recipes/pubsub")
}

func TestCheckExamples(t *testing.T) {
	const (
		external = "package a_test\n"
		internal = external + `import "` + Module + `/internal/b"` + "\n"
		other    = "\nfunc ExampleOther() {}"
	)
	for _, c := range []struct{ text, want string }{
		{external + "func Example() { setUp() }\nfunc setUp() {}" + other, ""},
		{external + "func Example() { setUp() }" + other, "Example is not a complete program"},
		{external + "func Example() { _ = order{} }" + other, "Example is not a complete program"},
		{external + "func Example() { setUp() }\nfunc setUp() { elsewhere() }" + other, "Example is not a complete program"},
		{"package a\nfunc Example() {}", "Example is not a complete program"},
		{internal + "func Example() { b.F() }", "Example imports " + Module + "/internal/b"},
		{internal + "func Example() { setUp() }\nfunc setUp() { b.F() }" + other, "Example imports"},
		{internal + "func Example() {}\nfunc TestF() { b.F() }", ""},
		// With one example and another declaration, pkg.go.dev shows the whole file.
		{external + "func Example() { setUp() }\nfunc setUp() {}", ""},
		{external + "func Example() { setUp() }\ntype order struct{}", "Example is not a complete program"},
		{internal + "func Example() {}\nfunc unused() { b.F() }", "Example imports"},
	} {
		faults := strings.Join(checkExamples(t, "a_test.go", c.text), "\n")
		require.Contains(t, faults, c.want, c.text)
		require.Equal(t, c.want == "", faults == "", faults)
	}
}

func declaresExample(s source) bool {
	return slices.ContainsFunc(s.syntax.Decls, func(d ast.Decl) bool {
		f, ok := d.(*ast.FuncDecl)
		return ok && strings.HasPrefix(f.Name.Name, "Example")
	})
}

// checkExamples returns a sentence for each example in a file that cannot be compiled on its own, outside this module.
func checkExamples(t *testing.T, name, text string) (faults []string) {
	t.Helper()
	// go/doc needs the resolved identifiers, which the shared syntax trees lack.
	file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments)
	require.NoError(t, err)
	shown := doc.Examples(file)
	// go/doc does not check the names of an example that it shows as a whole file. A second example makes it check them.
	file.Decls = append(file.Decls, &ast.FuncDecl{
		Name: ast.NewIdent("Example_second"), Type: &ast.FuncType{Params: &ast.FieldList{}}, Body: &ast.BlockStmt{},
	})
	isComplete := make(map[string]bool)
	for _, example := range doc.Examples(file) {
		isComplete[example.Name] = example.Play != nil
	}
	for _, example := range shown {
		where := name + ": Example" + example.Name
		if !isComplete[example.Name] {
			faults = append(faults, where+" is not a complete program: it must be in a _test package, with its helpers in the same file")
			continue
		}
		for _, imported := range importsOf(example.Play) {
			if isInternal(imported) {
				faults = append(faults, where+" imports "+imported+", which other modules cannot import")
			}
		}
	}
	return faults
}

// importsOf returns the paths that a program imports. go/doc does not fill in the program's field Imports.
func importsOf(program *ast.File) (paths []string) {
	ast.Inspect(program, func(n ast.Node) bool {
		if spec, ok := n.(*ast.ImportSpec); ok {
			paths = append(paths, strings.Trim(spec.Path.Value, `"`))
		}
		return true
	})
	return paths
}
