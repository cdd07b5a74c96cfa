package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"
)

const (
	// parallel is how many jobs run at a time. They mostly wait.
	parallel = 8
	// outputDelay limits the wait for the output of processes that a failed test has left.
	outputDelay = 10 * time.Second
)

// progressLine matches what -test.v prints about cases that have not failed.
var progressLine = regexp.MustCompile(`(?m)^ *(=== (RUN|PAUSE|CONT)|--- PASS:) .*\n`)

// suiteShards divide the cases of a suite by their first letter. Many cases run one at a time and wait for a session's
// stop time, so each shard gets a process and a member of its own.
var suiteShards = []string{"/^[A-C]", "/^[D-K]", "/^[L-M]", "/^[N-R]", "/^[^A-R]"}

// job is a test, or one shard of it.
type job struct {
	test  test
	shard string // the end of the pattern for -test.run
}

func jobsOf(tests []test) []job {
	var jobs []job
	for _, t := range tests {
		if t.Func != "Run" {
			jobs = append(jobs, job{test: t})
			continue
		}
		for _, shard := range suiteShards {
			jobs = append(jobs, job{test: t, shard: shard})
		}
	}
	return jobs
}

// runAll runs the tests of the release in dir, and returns an error that names those that failed.
func runAll(ctx context.Context, dir string, tests []test, excepted []string) error {
	jobs := jobsOf(tests)
	errs := make([]error, len(jobs))
	slots := make(chan struct{}, parallel)
	var wg sync.WaitGroup
	for i, j := range jobs {
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = j.run(ctx, dir, skipPattern(j.test, excepted))
			<-slots
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// run runs the job in its directory of the release, and prints the result.
func (j job) run(ctx context.Context, dir, skip string) error {
	t := j.test
	program := libraryProgram
	name := t.Name()
	if t.role == commandTest {
		program = commandProgram
		name = t.Func
	}
	cmd := exec.CommandContext(ctx, filepath.Join(dir, program),
		"-test.v", "-test.timeout=5m", "-test.run=^"+regexp.QuoteMeta(name)+"$"+j.shard, "-test.skip="+skip)
	cmd.Dir = filepath.Join(dir, t.dir)
	cmd.WaitDelay = outputDelay
	start := time.Now()
	output, err := cmd.CombinedOutput()
	passed := strings.Count(string(output), "--- PASS: "+name)
	if err == nil && passed == 0 {
		err = errors.New("nothing ran")
	}
	if err != nil {
		fmt.Printf("FAIL %s\n%s\n", t.Name()+j.shard, progressLine.ReplaceAll(output, nil))
		return fmt.Errorf("%s: %w", t.Name()+j.shard, err)
	}
	fmt.Printf("ok   %s: %d passed in %.1f s\n", t.Name()+j.shard, passed, time.Since(start).Seconds())
	return nil
}
