// Package exported lists a package's exported functions, for tests that must fail when a new one has no row in their table.
package exported

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Func is the signature of a function: its types, as they are written.
type Func struct {
	Params, Results []string
	// Doc is the function's comment.
	Doc string
	// Opens says that the first result is of a type of the package that must be closed or left.
	Opens bool
}

var typeName = regexp.MustCompile(`\w+`)

// Funcs returns the functions of the package in dir by "Name" or "Type.Name", with the
// methods that an exported type gets from an unexported one that it embeds.
func Funcs(t *testing.T, dir string) map[string]Func {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	var decls []*ast.FuncDecl
	embedders := make(map[string][]string)
	for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		syntax, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution|parser.ParseComments)
		require.NoError(t, err)
		for n := range ast.Preorder(syntax) {
			switch n := n.(type) {
			case *ast.FuncDecl:
				decls = append(decls, n)
			case *ast.TypeSpec:
				for _, inner := range embedded(n) {
					if n.Name.IsExported() && !token.IsExported(inner) {
						embedders[inner] = append(embedders[inner], n.Name.Name)
					}
				}
			}
		}
	}
	funcs := make(map[string]Func)
	for _, f := range decls {
		names := []string{f.Name.Name}
		if f.Recv != nil {
			receiver := typeName.FindString(typesOf(f.Recv)[0])
			names = nil
			for _, owner := range append([]string{receiver}, embedders[receiver]...) {
				names = append(names, owner+"."+f.Name.Name)
			}
		}
		for _, name := range names {
			if f.Name.IsExported() && token.IsExported(name) {
				funcs[name] = Func{Params: typesOf(f.Type.Params), Results: typesOf(f.Type.Results), Doc: f.Doc.Text()}
			}
		}
	}
	for name, f := range funcs {
		if len(f.Results) > 0 {
			result := typeName.FindString(f.Results[0])
			_, closes := funcs[result+".Close"]
			_, leaves := funcs[result+".Leave"]
			f.Opens = closes || leaves
			funcs[name] = f
		}
	}
	return funcs
}

func embedded(spec *ast.TypeSpec) (names []string) {
	if s, ok := spec.Type.(*ast.StructType); ok {
		for _, f := range s.Fields.List {
			if len(f.Names) == 0 {
				names = append(names, typeName.FindString(types.ExprString(f.Type)))
			}
		}
	}
	return names
}

func typesOf(fields *ast.FieldList) (list []string) {
	if fields != nil {
		for _, f := range fields.List {
			list = append(list, types.ExprString(f.Type))
		}
	}
	return list
}
