// Package testrun holds the settings of a test run that all packages share.
package testrun

import (
	"flag"
	"log/slog"
	"runtime"
	"strconv"
)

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

// ExamplesNeedRealTime leaves a package's examples out of the default run. They run with the build tag integration, or
// if -run or -skip is given. It is for the TestMain of a package whose examples start members: an example cannot use
// virtual time, and a tag on its file would hide it from the documentation. It parses the flags, so call it last.
func ExamplesNeedRealTime() {
	flag.Parse()
	chosen := flag.Lookup("test.run").Value.String() != "" || flag.Lookup("test.skip").Value.String() != ""
	if RealTime() || chosen {
		return
	}
	if err := flag.Set("test.skip", "^Example"); err != nil {
		panic(err) // the flag takes any string
	}
}
