// Package testrun holds the settings of a test run that all packages share.
package testrun

import (
	"flag"
	"log/slog"
	"os"
	"runtime"
	"strconv"
)

// Size returns quick, or full if LATCHKEY_TEST_FULL is set. Quick values keep `go test ./...`
// within minutes, and their time limits hold on a busy machine.
func Size[T any](quick, full T) T {
	if os.Getenv("LATCHKEY_TEST_FULL") != "" {
		return full
	}
	return quick
}

// Quiet drops the warnings of clients that have no logger. It is for the TestMain of a package whose tests cause
// failures. It affects neither package log nor a logger given to slog.SetDefault.
func Quiet() { slog.SetLogLoggerLevel(slog.LevelError + 1) }

// minParallel is the least default of -parallel after Overlap.
const minParallel = 8

// Overlap runs more parallel tests at a time than there are CPUs. It is for the TestMain of
// a package whose parallel tests mostly wait for timeouts. The command line overrides it.
// It does nothing under the race detector, where the same tests need the CPUs.
func Overlap() {
	if Race {
		return
	}
	if err := flag.Set("test.parallel", strconv.Itoa(max(minParallel, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err) // not a test binary
	}
}
