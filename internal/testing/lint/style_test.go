package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// source is one parsed file.
type source struct {
	name   string // relative to the root of the repository, with slashes
	fset   *token.FileSet
	syntax *ast.File
}

func (s source) isTest() bool { return strings.HasSuffix(s.name, "_test.go") }

// TestStyle checks every source file, also those of the repository's other modules.
func TestStyle(t *testing.T) {
	all := sources(t)
	require.NotEmpty(t, all)
	for _, s := range all {
		for _, fault := range checkStyle(s) {
			t.Error(fault)
		}
	}
}

func TestCheckStyle(t *testing.T) {
	for _, c := range []struct{ file, text, want string }{
		{"a.go", "func f() { time.Sleep(1) }", ""},
		{"a_test.go", "func f() { time.Sleep(1) }", "time.Sleep"},
		{"a_test.go", "func f() { run(func() { time.Sleep(1) }) }", "time.Sleep"},
		{"a_test.go", "func f() { bubble.Test(t, func(t *testing.T) { time.Sleep(1) }) }", ""},
		{"a_test.go", "func f() { inBubble(t, func() { time.Sleep(1) }) }", ""},
		{"a_test.go", "func f() { synctest.Test(t, g) }", "synctest.Test"},
		{"a_test.go", "func f() { require.Eventually(t, nil, 1, 1) }", "polls"},
		{"a_test.go", "func f() { t.Skip() }", "reason to skip"},
	} {
		s, err := parse(c.file, []byte("package a\n"+c.text))
		require.NoError(t, err)
		faults := strings.Join(checkStyle(s), "\n")
		require.Contains(t, faults, c.want, c.text)
		require.Equal(t, c.want == "", faults == "", faults)
	}
}

// checkStyle returns a sentence for each place where a file breaks a rule.
func checkStyle(s source) []string {
	if !s.isTest() {
		return nil
	}
	return checkWaits(s)
}

// checkWaits finds where a test waits by the real clock, or skips. A helper that runs its argument in virtual time
// has a name that ends in Bubble.
func checkWaits(s source) (faults []string) {
	polling := []string{"Eventually", "Eventuallyf", "EventuallyWithT", "EventuallyWithTf", "Never", "Neverf"}
	ast.Inspect(s.syntax, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		var fault string
		switch pkg, name := callee(call); {
		case pkg == "bubble" && name == "Test", strings.HasSuffix(name, "Bubble"):
			return false
		case pkg == "synctest" && name == "Test":
			fault = "synctest.Test can crash the race detector: use Test of internal/testing/bubble"
		case (pkg == "t" || pkg == "b") && slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, name):
			fault = "only a missing program is a reason to skip: use Program or Missing of internal/testing/testrun"
		case pkg == "time" && name == "Sleep":
			fault = "time.Sleep in a test: wait for a signal, or use internal/testing/bubble"
		case (pkg == "require" || pkg == "assert") && slices.Contains(polling, name):
			fault = pkg + "." + name + " polls: wait for a signal"
		default:
			return true
		}
		faults = append(faults, fmt.Sprintf("%s: %s", s.fset.Position(call.Pos()), fault))
		return true
	})
	return faults
}

// callee names what is called: pkg.name or name; both are empty for a call of
// anything else.
func callee(call *ast.CallExpr) (pkg, name string) {
	switch f := call.Fun.(type) {
	case *ast.Ident:
		return "", f.Name
	case *ast.SelectorExpr:
		if x, ok := f.X.(*ast.Ident); ok {
			return x.Name, f.Sel.Name
		}
	}
	return "", ""
}

// startsGoroutine says whether a file starts one: by a go statement, or by the
// Go method of a WaitGroup.
func startsGoroutine(s source) bool {
	found := false
	ast.Inspect(s.syntax, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			found = true
		case *ast.CallExpr:
			selector, ok := n.Fun.(*ast.SelectorExpr)
			found = found || ok && selector.Sel.Name == "Go" && len(n.Args) == 1
		}
		return !found
	})
	return found
}
