// Package integration tells tests whether the build tag integration is set. It is apart from testrun, so that the tag
// does not make the go command compile and run again the tests that do not depend on it.
package integration

import "flag"

// Sample returns few, or all if the build tag integration is set. It is for a table or a number of seeds that takes too
// much CPU time for the default run.
func Sample[T any](few, all T) T {
	if Enabled {
		return all
	}
	return few
}

// ExamplesNeedRealTime leaves a package's examples out of the default run. They run with the build tag integration, or
// if -run or -skip is given. It is for the TestMain of a package whose examples start members: an example cannot use
// virtual time, and a tag on its file would hide it from the documentation. It parses the flags, so call it last.
func ExamplesNeedRealTime() {
	flag.Parse()
	chosen := flag.Lookup("test.run").Value.String() != "" || flag.Lookup("test.skip").Value.String() != ""
	if Enabled || chosen {
		return
	}
	if err := flag.Set("test.skip", "^Example"); err != nil {
		panic(err) // the flag takes any string
	}
}
