package main

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

const header = `package p
import "github.com/latchkey-go/latchkey/internal/testing/testrun"
import helpers "github.com/latchkey-go/latchkey/tests/fixture"
`

// selected returns the affected tests of a module in which p/p_test.go has the given code.
func selected(t *testing.T, code string) []symbol {
	t.Helper()
	const tagged = "//go:build linux && integration\n\n" + header
	g, err := readModule(fstest.MapFS{
		"p/p_test.go":          {Data: []byte(header + code)},
		"p/tagged_test.go":     {Data: []byte(tagged + "func onlyWithTag() {}")},
		"tests/fixture/f.go":   {Data: []byte(header + "func Plain() {}; func Clock() { testrun.RealTime() }")},
		"p/testdata/a_test.go": {Data: []byte(tagged + "func TestData() {}")},
		"other/go.mod":         {},
		"other/a_test.go":      {Data: []byte(tagged + "func TestOtherModule() {}")},
	})
	require.NoError(t, err)
	return g.affectedTests()
}

func TestSelectsWhatTheTagAffects(t *testing.T) {
	for _, code := range []string{
		"func TestA() { onlyWithTag() }; func TestB() {}",
		"func TestA() { testrun.Size(1, 2, 2) }",
		"func TestA() { testrun.Size[[]int]([]int{1}, []int{2}, nil) }",
		"func TestA() { testrun.AtLeast(testrun.Integration) }",
		"func TestA() { testrun.Sample(table, 1) }",
		"func TestA() { helpers.Clock().Now() }",
		"func TestA() { run(seeds) }; var seeds = testrun.Size(1, 2, 3)",
		"func TestA() { a() }; func a() { b() }; func b() { a(); testrun.RealTime() }",
		"func TestA() { newRig().run() }; func newRig() *rig[int]; func (r *rig[T]) run() { testrun.RealTime() }",
		"func TestA() {}; func TestMain() { testrun.RealTime() }",
		"func TestA() {}; func init() { testrun.RealTime() }",
		"func FuzzA() { testrun.RealTime() }",
		"func Example() {}",
	} {
		require.Len(t, selected(t, code), 1, code)
	}
}

func TestOmitsWhatWouldRepeat(t *testing.T) {
	for _, code := range []string{
		"func TestA() { helpers.Plain() }; func unused() { testrun.RealTime() }",
		"func TestA() { testrun.Size[uint64](1, 1, 2) }",
		"func TestA() { testrun.AtLeast(testrun.Full) }",
		"func TestA() {}; func TestMain() { testrun.ExamplesNeedRealTime() }",
	} {
		require.Empty(t, selected(t, code), code)
	}
}

func TestArgumentsNameEachPackageOnce(t *testing.T) {
	tests := []symbol{{"a", "TestA"}, {"a/b", "TestB"}, {"a", "Example"}}
	require.Equal(t, []string{"-run=^(TestA|TestB|Example)$", "./a", "./a/b"}, arguments(tests))
}
