package rate

import (
	"context"
	"time"
)

// call is a call of WaitN or AllowN.
type call struct {
	ctx     context.Context
	permits float64
	waits   bool
	began   time.Time
	result  chan error

	finished bool // belongs to the goroutine that serves the bucket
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

// canWaitUntil reports whether the call can use permits that are due at a later time.
func (c *call) canWaitUntil(due time.Time) bool {
	deadline, limited := c.ctx.Deadline()
	return c.waits && (!limited || due.Before(deadline))
}

func permitsOf(calls []*call) (permits float64) {
	for _, c := range calls {
		permits += c.permits
	}
	return permits
}
