// Package suite is what the test suites of the recipes share: which cases run, and
// at which size.
package suite

import (
	"os"
	"slices"
	"testing"
)

// Size returns quick, or full if LATCHKEY_TEST_FULL is set, as `make regressions`
// does. Quick are a few rounds, and bounds of time that hold on a busy machine;
// full are the figures that docs/regressions.md names.
func Size[T any](quick, full T) T {
	if os.Getenv("LATCHKEY_TEST_FULL") != "" {
		return full
	}
	return quick
}

// Only returns what runs a case as a subtest of t if it is one of names, or if
// there are no names. A name that no case has fails t.
func Only(t *testing.T, names []string) func(name string, run func(*testing.T)) {
	missing := slices.Clone(names)
	t.Cleanup(func() {
		if len(missing) > 0 {
			t.Errorf("there are no cases %q", missing)
		}
	})
	return func(name string, run func(*testing.T)) {
		if len(names) == 0 || slices.Contains(names, name) {
			missing = slices.DeleteFunc(missing, func(n string) bool { return n == name })
			t.Run(name, run)
		}
	}
}
