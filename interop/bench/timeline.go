package main

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// What has happened for steadyFor without a pause of steadyGap is steady.
	steadyFor      = 500 * time.Millisecond
	steadyGap      = 250 * time.Millisecond
	observationGap = 10 * time.Millisecond
)

// timeline is when something has happened, over and over.
type timeline struct {
	mu    sync.Mutex
	times []time.Time // mu protects; ascending
}

func (t *timeline) mark() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.times = append(t.times, time.Now())
}

// awaitSteady returns once that is true of the time after from.
func (t *timeline) awaitSteady(ctx context.Context, from time.Time) error {
	for !t.steady(from) {
		if err := wait(ctx, observationGap); err != nil {
			return err
		}
	}
	return nil
}

func (t *timeline) steady(from time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	start := time.Now()
	for _, at := range slices.Backward(t.times) {
		if at.Before(from) || start.Sub(at) > steadyGap {
			break
		}
		start = at
	}
	return time.Since(start) >= steadyFor
}

// longestGap is the longest time between two marks after from, counting from the
// last one before it.
func (t *timeline) longestGap(from time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	i, _ := slices.BinarySearchFunc(t.times, from, time.Time.Compare)
	var gap time.Duration
	for j := max(i, 1); j < len(t.times); j++ {
		gap = max(gap, t.times[j].Sub(t.times[j-1]))
	}
	return gap
}
