// Package wakeup has the signal that tells a goroutine to check its state again.
package wakeup

import "context"

// Signal holds at most one pending notification, which one receive takes. The sender changes the state and then calls
// Notify; the receiver receives and then reads the state. In that order no change is missed.
//
// A nil Signal drops its notifications, and a receive from it blocks.
type Signal chan struct{}

// New returns a Signal without a pending notification.
func New() Signal { return make(Signal, 1) }

// Notify leaves a notification, unless one is pending. It never blocks.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Wait takes a notification and returns true, or returns false when ctx ends. If both are possible, it does either.
func (s Signal) Wait(ctx context.Context) bool {
	select {
	case <-s:
		return true
	case <-ctx.Done():
		return false
	}
}
