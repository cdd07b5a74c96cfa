package outage

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// finite are the calls that look long-running and are not: they end with one
// result, or with one acquisition.
var finite = []string{
	// One pass over what is stored.
	"lock.List", "pubsub.List", "pubsub.Group.Dead", "queue.DeadLetters.Items", "queue.Queue.Items", "queue.Queue.EnqueueSeq",
	// One acquisition, which ends with the cause when it is lost. Their suites test the waiting.
	"lock.Lock.Do", "lock.RWLock.Do", "lock.RWLock.RDo", "lock.Semaphore.Do", "lock.DoAll",
	"barrier.Cyclic.Join", "barrier.Double.Enter", "client.Client.NewSession", "client.Client.Session", "client.New",
}

var (
	streamResult = regexp.MustCompile(`^iter\.Seq2\[.*, error\]$`)
	handlerParam = regexp.MustCompile(`^(func\((ctx )?context\.Context|Handler\[|\.\.\.Cron\[)`)
	typeName     = regexp.MustCompile(`\w+`)
)

// TestMatrixIsComplete finds the long-running calls by their shape: they return an
// iterator with errors, call a handler with a context, or return an object that
// must be closed or left. Each needs a row in calls, or a place in finite.
func TestMatrixIsComplete(t *testing.T) {
	dirs, err := filepath.Glob("../../*")
	require.NoError(t, err)
	found := make(map[string]bool)
	for _, dir := range append(dirs, "../../../client") {
		for _, name := range longRunning(t, dir) {
			found[filepath.Base(dir)+"."+name] = true
		}
	}
	listed := slices.Clone(finite)
	for _, c := range calls {
		listed = append(listed, c.covers...)
	}
	require.ElementsMatch(t, slices.Collect(maps.Keys(found)), listed)
}

func longRunning(t *testing.T, dir string) (names []string) {
	funcs := exportedFuncs(t, dir)
	closable := make(map[string]bool)
	for name := range funcs {
		if receiver, method, _ := strings.Cut(name, "."); method == "Close" || method == "Leave" {
			closable[receiver] = true
		}
	}
	for name, f := range funcs {
		params, results := typesOf(f.Params), typesOf(f.Results)
		waits := slices.Contains(params, "context.Context") &&
			(slices.ContainsFunc(results, streamResult.MatchString) || slices.ContainsFunc(params, handlerParam.MatchString))
		opens := len(results) > 0 && closable[typeName.FindString(results[0])] && name != "Client.Namespace" && name != "Session.Client"
		if waits || opens {
			names = append(names, name)
		}
	}
	return names
}

// exportedFuncs returns a package's functions by "Name" or "Type.Name", with the
// methods that an exported type gets from an unexported one that it embeds.
func exportedFuncs(t *testing.T, dir string) map[string]*ast.FuncType {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	var decls []*ast.FuncDecl
	embedder := make(map[string]string)
	for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		syntax, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for n := range ast.Preorder(syntax) {
			switch n := n.(type) {
			case *ast.FuncDecl:
				decls = append(decls, n)
			case *ast.TypeSpec:
				for _, inner := range embedded(n) {
					if n.Name.IsExported() && !token.IsExported(inner) {
						embedder[inner] = n.Name.Name
					}
				}
			}
		}
	}
	funcs := make(map[string]*ast.FuncType)
	for _, f := range decls {
		name := f.Name.Name
		if f.Recv != nil {
			receiver := typeName.FindString(typesOf(f.Recv)[0])
			name = cmp.Or(embedder[receiver], receiver) + "." + name
		}
		if f.Name.IsExported() && token.IsExported(name) {
			funcs[name] = f.Type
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
