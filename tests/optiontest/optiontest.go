// Package optiontest supports the seeded property tests that combine a recipe's options.
//
// A test lists the options in a [Generator], checks the list with [Generator.Complete], and draws from it in [Run]. A
// seed fixes the options and the callers, but not the scheduler. Replay one with LATCHKEY_TEST_SEED=17.
package optiontest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

const (
	minCallers   = 2
	maxCallers   = 100
	quickCallers = 24
)

// Case is one run of a property test. It is for one goroutine: draw before the callers start.
type Case struct {
	*rand.Rand
	// Callers is the number of concurrent callers, from 2 to 100.
	Callers int
}

// NewCase returns the case of a seed. Seed 1 and every 16th after it have 100 callers, and most others fewer than 10.
func NewCase(seed uint64) Case {
	c := Case{Rand: rand.New(rand.NewPCG(seed, 0))}
	switch {
	case seed%16 == 1:
		c.Callers = maxCallers
	case seed%8 == 0:
		c.Callers = minCallers + c.IntN(maxCallers-minCallers+1)
	default:
		c.Callers = minCallers + c.IntN(8)
	}
	return c
}

// Run runs property as a subtest for the seeds 1 to last. Below the level testrun.Full, a case has at most 24 callers.
func Run(t *testing.T, last uint64, property func(t *testing.T, c Case)) {
	t.Helper()
	first := uint64(1)
	if text := os.Getenv("LATCHKEY_TEST_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "LATCHKEY_TEST_SEED")
		first, last = seed, seed
	}
	for seed := first; seed <= last; seed++ {
		c := NewCase(seed)
		c.Callers = min(c.Callers, testrun.Size(quickCallers, quickCallers, maxCallers))
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) { property(t, c) })
	}
}

// Extreme returns, one time in four, a duration with which a program says "forever".
func Extreme(r *rand.Rand) (d time.Duration, ok bool) {
	const year = 365 * 24 * time.Hour
	extremes := []time.Duration{math.MaxInt64, math.MaxInt64 - 1, 290 * year, math.MaxInt64/2 + 1}
	return extremes[r.IntN(len(extremes))], r.IntN(4) == 0
}

// OrExtreme returns d, or the duration of [Extreme].
func OrExtreme(r *rand.Rand, d time.Duration) time.Duration {
	if extreme, ok := Extreme(r); ok {
		return extreme
	}
	return d
}

// Generator maps the name of each option, such as "WithDelay", to a function that adds it, with random arguments, to a
// test's configuration C.
type Generator[C any] map[string]func(r *rand.Rand, config *C)

// Draw applies each option to config with probability one half. It returns the names of those applied, for the log.
func (g Generator[C]) Draw(r *rand.Rand, config *C) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(g)) {
		if r.IntN(2) == 0 {
			g[name](r, config)
			names = append(names, name)
		}
	}
	return names
}

// Complete fails unless g has exactly the options of the packages in dirs. An option is an exported function whose
// result's type name ends in "Option" or is an interface of such types, or an exported type with a method whose name
// starts with "apply".
func (g Generator[C]) Complete(t require.TestingT, dirs ...string) {
	found := make(map[string]bool)
	for _, dir := range dirs {
		for _, f := range functionsIn(t, dir) {
			if token.IsExported(optionName(f)) {
				found[optionName(f)] = true
			}
		}
	}
	require.ElementsMatch(t, slices.Sorted(maps.Keys(found)), slices.Sorted(maps.Keys(g)),
		"list A has the options in %v, and list B those of the generator", dirs)
}

// functionsIn returns the functions and methods of the package in dir, without those of its tests.
func functionsIn(t require.TestingT, dir string) (functions []*ast.FuncDecl) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		syntax, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution|parser.ParseComments)
		require.NoError(t, err)
		for _, decl := range syntax.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				functions = append(functions, f)
			}
		}
	}
	return functions
}

// optionType matches the type of an option, which may be generic or the last in an interface.
var optionType = regexp.MustCompile(`Option(\[\w+\])?\}?$`)

// optionName returns the name of the option that f declares, or "".
func optionName(f *ast.FuncDecl) string {
	switch results := f.Type.Results; {
	case f.Recv != nil && strings.HasPrefix(f.Name.Name, "apply"):
		return strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")
	case f.Recv == nil && results.NumFields() == 1 && optionType.MatchString(types.ExprString(results.List[0].Type)):
		return f.Name.Name
	}
	return ""
}
