package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Run is one run of the suite against one server.
type Run struct {
	Suite, Bin, Module, Pattern, Log, Server string
	Timeout                                  time.Duration
}

// Outcomes of a test, as test2json names them.
const (
	pass = "pass"
	fail = "fail"
	skip = "skip"
)

// Results holds the outcome of each test, subtests under their full names.
type Results map[string]string

// event is what test2json prints a line.
type event struct{ Action, Test string }

// Do runs the suite. A test that fails is no error: it is in the results.
func (r Run) Do(ctx context.Context) (Results, error) {
	log, err := os.Create(r.Log)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	args := []string{
		"tool", "test2json", "-t", r.Suite, "-test.v=test2json", "-test.timeout=" + r.Timeout.String(),
		"-bin-dir=" + r.Bin, "-cert-dir=" + filepath.Join(r.Module, "fixtures"),
	}
	if r.Pattern != "" {
		args = append(args, "-test.run="+r.Pattern)
	}
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = filepath.Join(r.Module, "common") // some tests look for ../fixtures
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	results, err := follow(io.TeeReader(out, log), r.Server)
	if waited := cmd.Wait(); waited != nil {
		if exit := (*exec.ExitError)(nil); !errors.As(waited, &exit) { // the suite exits with 1 when a test fails
			err = errors.Join(err, waited)
		}
	}
	return results, err
}

// readLog takes the results from the log of an earlier run.
func readLog(path string) (Results, error) {
	log, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	return follow(log, "")
}

// follow reads the events of a run and prints each top-level test of a server as it ends; of an earlier
// run, whose server is "", none.
func follow(in io.Reader, server string) (Results, error) {
	results := make(Results)
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil || e.Test == "" {
			continue
		}
		switch e.Action {
		case pass, fail, skip:
			results[e.Test] = e.Action
			if server != "" && (!strings.Contains(e.Test, "/") || e.Action == fail) {
				fmt.Printf("%s: %s %s\n", server, e.Action, e.Test)
			}
		}
	}
	return results, lines.Err()
}

// Names lists the tests in order.
func (r Results) Names() []string { return slices.Sorted(maps.Keys(r)) }

// Passed counts the tests that passed.
func (r Results) Passed() int { return r.count(pass) }

func (r Results) count(outcome string) (n int) {
	for _, o := range r {
		if o == outcome {
			n++
		}
	}
	return n
}

// Summary is one line about the results.
func (r Results) Summary(server string) string {
	return fmt.Sprintf("%s: %d passed, %d failed, %d skipped", server, r.count(pass), r.count(fail), r.count(skip))
}

// printDifferences lists the tests whose outcome differs between the servers.
func printDifferences(etcd, ours Results) {
	all := make(Results)
	maps.Copy(all, etcd)
	maps.Copy(all, ours)
	for _, name := range all.Names() {
		if etcd[name] != ours[name] {
			fmt.Printf("%s: etcd %s, latchkey %s\n", name, cmp.Or(etcd[name], "not run"), cmp.Or(ours[name], "not run"))
		}
	}
}
