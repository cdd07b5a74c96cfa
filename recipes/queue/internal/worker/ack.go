package worker

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// ack carries the result of storing a pulled job's end to the caller of Ack or Finish. The zero value is for an attempt
// of Run, where no caller waits. All methods but wait are called on the loop.
type ack struct {
	done   chan struct{} // closed when result is set; nil if no result is expected
	result error
	after  func() // see afterResult
}

// expect prepares for a call of wait.
func (a *ack) expect() {
	a.done = make(chan struct{})
}

func (a *ack) expected() bool {
	return a.done != nil
}

func (a *ack) hasResult() bool {
	select {
	case <-a.done:
		return true
	default:
		return false
	}
}

// pending reports whether a result is expected and not set yet.
func (a *ack) pending() bool {
	return a.expected() && !a.hasResult()
}

// setResult sets what wait returns. Only the first call counts.
func (a *ack) setResult(err error) {
	if !a.pending() {
		return
	}
	a.result = err
	close(a.done)
	if a.after != nil {
		a.after()
	}
}

// afterResult calls f when the result is set, or at once if no result is pending. It may be called once.
func (a *ack) afterResult(f func()) {
	if !a.pending() {
		f()
		return
	}
	a.after = f
}

// wait returns the result. If ctx ends first, the job's end may still be stored, so the error matches client.ErrUncertain.
func (a *ack) wait(ctx context.Context) error {
	select {
	case <-a.done:
	case <-ctx.Done():
	}
	// The result wins if both have happened: ctx may be the job's own context, which ends right after the result is set.
	if a.hasResult() {
		return a.result
	}
	return fmt.Errorf("%w: %w", client.ErrUncertain, retry.Why(ctx))
}
