package testrun

import (
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
)

// Level says how much a run tests. Each level includes those before it.
type Level int

const (
	// Default keeps `go test ./...` within minutes.
	Default Level = iota
	// Integration is set by the build tag integration. It has the whole of the large tables.
	Integration
	// Full is set by LATCHKEY_TEST_FULL, with or without the tag. Its time limits need a quiet machine.
	Full
)

// currentLevel reads the variable at each call: the test cache notices only reads that happen while tests run.
func currentLevel() Level {
	switch {
	case os.Getenv("LATCHKEY_TEST_FULL") != "":
		return Full
	case hasIntegrationTag():
		return Integration
	default:
		return Default
	}
}

// Size returns the value for the run's level.
func Size[T any](byDefault, integration, full T) T {
	return [...]T{Default: byDefault, Integration: integration, Full: full}[currentLevel()]
}

// AtLeast reports whether the run has level l or a higher one.
func AtLeast(l Level) bool { return currentLevel() >= l }

// SkipBelow skips the test if the run's level is below l. The message gives the reason, such as "it takes a minute",
// and says how to run the test. Unlike Missing, it also skips if CI is true: another stage has the level.
func SkipBelow(t testing.TB, l Level, reason string) {
	t.Helper()
	if AtLeast(l) {
		return
	}
	setting := "-tags=integration"
	if l == Full {
		setting = "LATCHKEY_TEST_FULL=1"
	}
	t.Skipf("%s: run it with %s", reason, setting)
}

// RealTime reports whether tests may depend on the real clock, which only the build tag integration allows. Without
// the tag, the full sizes run in virtual time.
func RealTime() bool { return hasIntegrationTag() }

// hasIntegrationTag reads the tag from the binary. A constant in a tagged file would have the go command compile nearly
// every test twice, because bubble and the conformance suites import this package.
var hasIntegrationTag = sync.OnceValue(func() bool {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return false
	}
	return slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool {
		return s.Key == "-tags" && slices.Contains(strings.Split(s.Value, ","), "integration")
	})
})
