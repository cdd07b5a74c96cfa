// Package backoff has the project's one cancellable sleep and one jittered
// exponential backoff.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Policy is an exponential backoff: the delay doubles from Min to Max.
type Policy struct{ Min, Max time.Duration }

// Delay returns the pause after failure n, counted from 0. It is random, between
// half and all of the nominal delay, so that callers that failed together do
// not retry together.
func (p Policy) Delay(n int) time.Duration {
	d := p.Max
	if p.Min <= p.Max>>max(n, 0) {
		d = p.Min << max(n, 0)
	}
	return d/2 + rand.N(d-d/2+1)
}

// Wait sleeps for Delay(n). It returns false if ctx ends first.
func (p Policy) Wait(ctx context.Context, n int) bool { return Sleep(ctx, p.Delay(n)) }

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
