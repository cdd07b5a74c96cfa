// Package tally times the numbered jobs of a benchmark, and checks that each is handled once.
package tally

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Tally follows the jobs 0 to n-1. It is safe for concurrent use.
type Tally struct {
	done chan struct{} // closed when missing reaches 0

	mu      sync.Mutex // protects the fields below
	jobs    []job
	missing int
	extra   int // calls for a job that was handled before, or never sent
	last    time.Time
}

type job struct {
	sent    time.Time
	latency time.Duration
	handled bool
}

// New returns a tally of n jobs, at least one.
func New(n int) *Tally {
	return &Tally{done: make(chan struct{}), jobs: make([]job, n), missing: n}
}

// Sent records the time from which a job's latency counts. Call it before a handler can get the job.
func (t *Tally) Sent(number int, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.jobs[number].sent = at
}

// Handled records that a job's handler has started.
func (t *Tally) Handled(number int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.expects(number) {
		t.extra++
		return
	}
	t.last = time.Now()
	j := &t.jobs[number]
	j.handled = true
	j.latency = t.last.Sub(j.sent)
	t.missing--
	if t.missing == 0 {
		close(t.done)
	}
}

func (t *Tally) expects(number int) bool {
	if number < 0 || number >= len(t.jobs) {
		return false
	}
	return !t.jobs[number].sent.IsZero() && !t.jobs[number].handled
}

// Wait waits until every job has been handled.
func (t *Tally) Wait(ctx context.Context) error {
	select {
	case <-t.done:
		return nil
	case <-ctx.Done():
		t.mu.Lock()
		defer t.mu.Unlock()
		return fmt.Errorf("%d of %d jobs not handled: %w", t.missing, len(t.jobs), context.Cause(ctx))
	}
}

// Result describes a complete run.
type Result struct {
	Last     time.Time // when the last handler started
	P50, P99 time.Duration
}

// Result fails unless each job was handled once. Call it after the workers have stopped.
func (t *Tally) Result() (Result, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := len(t.jobs)
	if t.missing > 0 || t.extra > 0 {
		return Result{}, fmt.Errorf("%d of %d jobs not handled, %d repeated or unknown", t.missing, n, t.extra)
	}
	latencies := make([]time.Duration, n)
	for i, j := range t.jobs {
		latencies[i] = j.latency
	}
	slices.Sort(latencies)
	return Result{Last: t.last, P50: latencies[n/2], P99: latencies[n*99/100]}, nil
}
