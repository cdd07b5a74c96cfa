package lint

import (
	"fmt"
	"go/ast"
	"go/build/constraint"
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

// inDefaultRun reports whether a file belongs to the main module, and builds on Linux without -tags.
func (s source) inDefaultRun() bool {
	if strings.HasPrefix(s.name, "interop/") {
		return false
	}
	if len(s.syntax.Comments) == 0 {
		return true
	}
	tags, err := constraint.Parse(s.syntax.Comments[0].List[0].Text)
	if err != nil {
		return true // the first comment is no build constraint
	}
	return tags.Eval(func(tag string) bool { return tag == "linux" || tag == "unix" })
}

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
		{"a_test.go", "func f() { <-time.After(1) }", "time.After"},
		{"a_test.go", "func f() { for ; ; <-time.After(1) {} }", "time.After"},
		{"a_test.go", "func f() { select { case <-c: <-time.After(1) } }", "time.After"},
		{"a_test.go", "func f() { select { case <-c: case <-time.After(1): } }", ""},
		{"a_test.go", "func f() { inBubble(t, func() { <-time.After(1) }) }", ""},
		{"interop/a_test.go", "func f() { <-time.After(1) }", ""},
		{"a_test.go", "func f() { synctest.Test(t, g) }", "synctest.Test"},
		{"a_test.go", "func f() { require.Eventually(t, nil, 1, 1) }", "polls"},
	} {
		s, err := parse(c.file, []byte("package a\n"+c.text))
		require.NoError(t, err)
		faults := strings.Join(checkStyle(s), "\n")
		require.Contains(t, faults, c.want, c.text)
		require.Equal(t, c.want == "", faults == "", faults)
	}
}

func TestInDefaultRun(t *testing.T) {
	for comment, want := range map[string]bool{
		"// Package a.":                  true,
		"//go:build unix":                true,
		"//go:build !integration":        true,
		"//go:build integration":         false,
		"//go:build integration && unix": false,
	} {
		s, err := parse("a_test.go", []byte(comment+"\n\npackage a"))
		require.NoError(t, err)
		require.Equal(t, want, s.inDefaultRun(), comment)
	}
}

// checkStyle returns a sentence for each place where a file breaks a rule.
func checkStyle(s source) []string {
	if !s.isTest() {
		return nil
	}
	faults := checkWaits(s)
	if s.inDefaultRun() {
		faults = append(faults, checkBareTimers(s)...)
	}
	return faults
}

// checkWaits finds where a test waits by the real clock.
func checkWaits(s source) (faults []string) {
	polling := []string{"Eventually", "Eventuallyf", "EventuallyWithT", "EventuallyWithTf", "Never", "Neverf"}
	ast.Inspect(s.syntax, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		var fault string
		switch pkg, name := callee(call); {
		case startsBubble(call):
			return false
		case pkg == "synctest" && name == "Test":
			fault = "synctest.Test can crash the race detector: use Test of internal/testing/bubble"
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

// checkBareTimers finds each <-time.After outside of a bubble that is not a case of a select.
func checkBareTimers(s source) (faults []string) {
	const fault = "bare <-time.After in the default run: wait for a signal, or use Sleep of internal/testing/bubble"
	selectCases := make(map[ast.Node]bool)
	ast.Inspect(s.syntax, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			return !startsBubble(n)
		case *ast.CommClause:
			selectCases[n.Comm] = true
		case *ast.UnaryExpr:
			if n.Op == token.ARROW && isTimeAfter(n.X) {
				faults = append(faults, fmt.Sprintf("%s: %s", s.fset.Position(n.Pos()), fault))
			}
		}
		return !selectCases[n]
	})
	return faults
}

func isTimeAfter(e ast.Expr) bool {
	call, ok := e.(*ast.CallExpr)
	if !ok {
		return false
	}
	pkg, name := callee(call)
	return pkg == "time" && name == "After"
}

// startsBubble reports whether a call runs its argument in virtual time. A helper that does has a name that ends in
// Bubble.
func startsBubble(call *ast.CallExpr) bool {
	pkg, name := callee(call)
	isBubbleTest := name == "Test" && (pkg == "bubble" || pkg == "") // unqualified in that package's own tests
	return isBubbleTest || strings.HasSuffix(name, "Bubble")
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
