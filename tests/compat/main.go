// Compat runs the tests of earlier releases against this source tree, to find changes of behaviour that keep every
// signature. Run it in the root of the repository:
//
//	go run ./tests/compat [-commands] [-run REGEXP] VERSION...
//
// For each release it takes these steps:
//
//  1. It extracts the release from git into a temporary directory.
//  2. It adds the release's conformance suites, its examples and their internal helpers to this module, with the go
//     command's -overlay. Their imports of the product resolve to this tree. They are linked into one program, which
//     calls no TestMain.
//  3. With -commands, it also compiles the release's command-line tests in place of those of cmd/internal/cli.
//  4. It runs each test once, in a process of its own, without the cases in exceptions.txt.
//
// It fails if a test fails or does not run, if the release has no suite or no example, or if an exception names no case.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"syscall"

	"github.com/latchkey-go/latchkey/internal/release"
)

// options are the flags of the program.
type options struct {
	commands bool
	only     regexp.Regexp
}

func main() {
	var opts options
	flag.BoolVar(&opts.commands, "commands", false, "also run the command-line tests")
	flag.TextVar(&opts.only, "run", regexp.MustCompile(""), "run only the tests that match, such as locktest.Run")
	flag.Parse()
	if err := checkAll(flag.Args(), opts); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func checkAll(versions []string, opts options) error {
	if len(versions) == 0 {
		return errors.New("no release given")
	}
	exceptions, err := parseExceptions(exceptionsText)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var errs []error
	for _, version := range versions {
		fmt.Println("release", version)
		if err := check(ctx, version, exceptions[version], opts); err != nil {
			errs = append(errs, fmt.Errorf("release %s: %w", version, err))
		}
	}
	return errors.Join(errs...)
}

// check runs the tests of one release, without the excepted cases.
func check(ctx context.Context, version string, excepted []string, opts options) error {
	commit, err := commitOf(version)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "compat")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	files, err := extract(ctx, commit, dir)
	if err != nil {
		return err
	}
	tests, err := findTests(files)
	if err != nil {
		return err
	}
	for _, name := range excepted {
		if !caseExists(name, tests, files) {
			return fmt.Errorf("exceptions.txt: no case %s", name)
		}
	}
	tests = slices.DeleteFunc(tests, func(t test) bool {
		return isExcepted(t, excepted) || !opts.only.MatchString(t.Name()) || (t.role == commandTest && !opts.commands)
	})
	if len(tests) == 0 {
		return errors.New("no test to run")
	}
	if err := build(ctx, dir, files, tests); err != nil {
		return err
	}
	return runAll(ctx, dir, tests, excepted)
}

func commitOf(version string) (string, error) {
	for _, r := range release.Earlier {
		if r.Version == version {
			return r.Commit, nil
		}
	}
	return "", fmt.Errorf("%q is not an earlier release in releases.txt", version)
}
