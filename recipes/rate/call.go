package rate

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/forever"
)

// call is a call of WaitN or AllowN.
type call struct {
	ctx     context.Context
	permits float64
	waits   bool
	began   time.Time
	result  chan error

	// These belong to the goroutine that serves the bucket.
	finished     bool
	patientUntil time.Time // the end of the one claim for whose grant an Allow waits
}

func newCall(ctx context.Context, permits int, waits bool) *call {
	return &call{ctx: ctx, permits: float64(permits), waits: waits, began: time.Now(), result: make(chan error, 1)}
}

func (c *call) finish(err error) {
	if !c.finished {
		c.finished = true
		c.result <- err
	}
}

func (c *call) ended() bool { return c.finished || c.ctx.Err() != nil }

func (c *call) isWait() bool { return c.waits }

func (c *call) isAllow() bool { return !c.waits }

func (c *call) isCanceled() bool { return !c.finished && errors.Is(c.ctx.Err(), context.Canceled) }

// hasWaitedForSeveral reports whether the call is an AllowN that has waited for a grant of several permits.
func (c *call) hasWaitedForSeveral() bool { return c.permits > 1 && !c.patientUntil.IsZero() }

// canWaitUntil reports whether the call can use permits that are due at a later time.
func (c *call) canWaitUntil(due time.Time) bool {
	if !c.waits {
		return due.Before(c.patientUntil)
	}
	deadline, limited := c.ctx.Deadline()
	return !limited || due.Before(deadline)
}

// awaitGrantUntil lets an Allow wait for the grant for a claim, unless it has waited for an earlier claim.
func (c *call) awaitGrantUntil(end time.Time) {
	if c.patientUntil.IsZero() {
		c.patientUntil = end
	}
}

// mustStopRacing reports whether the call is an Allow that has no time for another swap against waiters.
func (c *call) mustStopRacing(now time.Time, roundTrip time.Duration) bool {
	return !c.waits && (now.Sub(c.began) >= patienceMax || c.timeLeft(now) <= roundTrip)
}

// timeLeft returns the time until the call's deadline.
func (c *call) timeLeft(now time.Time) time.Duration {
	deadline, limited := c.ctx.Deadline()
	if !limited {
		return forever.Duration
	}
	return deadline.Sub(now)
}

// longestTimeLeft returns the time until all calls have ended.
func longestTimeLeft(calls []*call, now time.Time) (longest time.Duration) {
	for _, c := range calls {
		longest = max(longest, c.timeLeft(now))
	}
	return longest
}

func waitsOf(calls []*call) []*call { return slices.DeleteFunc(slices.Clone(calls), (*call).isAllow) }

func permitsOf(calls []*call) (permits float64) {
	for _, c := range calls {
		permits += c.permits
	}
	return permits
}
