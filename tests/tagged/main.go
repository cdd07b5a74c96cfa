// Tagged prints the arguments of `go test -tags=integration` that select only the tests which the tag adds or changes.
// The other tests would repeat the default run. Run it in the root of the repository:
//
//	go test -tags=integration $(go run ./tests/tagged)
//
// The tag affects a declaration if:
//
//  1. the build constraint of its file names the tag;
//  2. it uses testrun.RealTime, testrun.Integration or testrun.Sample, or testrun.Size with different first and second values;
//  3. it names an affected declaration of any package. A type includes its methods.
//
// All examples are selected, and all tests of a package whose TestMain or init is affected. Names are compared without
// their scopes, which can select a test needlessly.
package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

func main() {
	sources, err := readModule(os.DirFS("."))
	if err != nil {
		fmt.Fprintln(os.Stderr, "tagged:", err)
		os.Exit(1)
	}
	tests := sources.affectedTests()
	if len(tests) == 0 {
		fmt.Fprintln(os.Stderr, "tagged: the tag affects no test; run this in the root of the repository")
		os.Exit(1)
	}
	fmt.Println(strings.Join(arguments(tests), "\n"))
}

// arguments returns the flag -run and the packages.
func arguments(tests []symbol) []string {
	var names, packages []string
	for _, test := range tests {
		names = append(names, test.name)
		packages = append(packages, "./"+test.dir)
	}
	slices.Sort(packages)
	run := "-run=^(" + strings.Join(names, "|") + ")$"
	return append([]string{run}, slices.Compact(packages)...)
}
