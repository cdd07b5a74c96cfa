// Package bubble runs tests in a testing/synctest bubble, and lets their helpers find out that they are in one.
package bubble

import (
	"bytes"
	"regexp"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Test is [synctest.Test].
func Test(t *testing.T, f func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		tests.Store(t, true)
		t.Cleanup(func() { tests.Delete(t) })
		f(t)
	})
}

// tests is the set of the running bubbles' *testing.T.
var tests sync.Map

// Contains reports whether t is that of a function that [Test] runs.
func Contains(t testing.TB) bool {
	test, _ := t.(*testing.T) // another type may be unfit for a map key
	_, ok := tests.Load(test)
	return ok
}

// Sleep lets d pass on the clock of the caller's bubble, and panics outside of one. It is for a helper whose source
// does not show that it runs in virtual time.
func Sleep(d time.Duration) {
	header := make([]byte, 128)
	runtime.Stack(header, false)
	if !bubbleLabel.Match(header) {
		panic("bubble.Sleep outside of a bubble would wait on the real clock")
	}
	time.Sleep(d)
}

// Goroutines waits until the caller's bubble is idle, and counts its goroutines. Those of parallel tests are not included.
func Goroutines() int {
	synctest.Wait()
	stacks := make([]byte, 1<<20)
	for n := runtime.Stack(stacks, true); n == len(stacks); n = runtime.Stack(stacks, true) {
		stacks = make([]byte, 2*n)
	}
	own := bubbleLabel.Find(stacks) // the caller's stack is the first
	return bytes.Count(stacks, own)
}

// bubbleLabel ends the first line of the stack of a goroutine in a bubble.
var bubbleLabel = regexp.MustCompile(`synctest bubble \d+\]`)
