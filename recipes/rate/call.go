package rate

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/internal/forever"
)

// An Allow that waits for the next permit lasts at most reserveAhead plus so many round trips, which suffice for a turn.
const patientRoundTrips = 10

// call is a call of WaitN or AllowN.
type call struct {
	ctx     context.Context
	permits float64
	waits   bool
	began   time.Time
	result  chan error

	// These belong to the goroutine that serves the bucket.
	finished     bool
	patientUntil time.Time // until when an Allow may wait, because it has lost its permits to a faster client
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

// bePatient lets an Allow use permits that are due within patience, if it has the time to take them.
func (c *call) bePatient(patience, roundTrip time.Duration, now time.Time) {
	ageMax := reserveAhead + patientRoundTrips*roundTrip
	patience = min(patience, ageMax-now.Sub(c.began), c.timeLeft(now)-turnRoundTrips*roundTrip)
	c.patientUntil = now.Add(patience)
}

// canWaitUntil reports whether the call can use permits that are due at a later time.
func (c *call) canWaitUntil(due time.Time) bool {
	if !c.waits {
		return due.Before(c.patientUntil)
	}
	deadline, limited := c.ctx.Deadline()
	return !limited || due.Before(deadline)
}

// timeLeft returns the time until the call's deadline.
func (c *call) timeLeft(now time.Time) time.Duration {
	deadline, limited := c.ctx.Deadline()
	if !limited {
		return forever.Duration
	}
	return deadline.Sub(now)
}

// deadlines is how long some calls can wait for a swap.
type deadlines struct {
	// longest is the time until all calls have ended.
	longest time.Duration
	// urgent is the time until the first call ends. Among several calls, a Wait counts with at least half its whole timeout:
	// under overload, one is always about to end.
	urgent time.Duration
}

func deadlinesOf(calls []*call, now time.Time) deadlines {
	d := deadlines{urgent: forever.Duration}
	for _, c := range calls {
		left := c.timeLeft(now)
		d.longest = max(d.longest, left)
		if c.waits {
			timeout := now.Sub(c.began) + left
			left = max(left, timeout/2)
		}
		d.urgent = min(d.urgent, left)
	}
	d.urgent = min(d.urgent, d.longest)
	return d
}

func permitsOf(calls []*call) (permits float64) {
	for _, c := range calls {
		permits += c.permits
	}
	return permits
}
