package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// pullMode is the [mode] of Jobs and Receive. The user's code, here called the caller, asks for jobs. The handler is
// supplied by package queue: it passes the job to the caller as a delivery, and returns when the caller calls Ack or Finish.
type pullMode struct {
	invoker *invoker
	loop    *mailbox
	// wanted counts the jobs that the caller has asked for and that have not started. It is negative while the caller has
	// withdrawn a wish for jobs that have started.
	wanted      *atomic.Int64
	late        *lateDeliveries
	concurrency int
	timeout     time.Duration // of jobs that do not have their own; 0 for none
	log         *slog.Logger
}

func (p *pullMode) startable(freeSlots int) int {
	return min(freeSlots, max(0, int(p.wanted.Load())))
}

// attemptBegan decrements wanted at a job's first attempt, and prepares the result that Ack waits for.
func (p *pullMode) attemptBegan(a *Attempt) {
	if a.first {
		p.wanted.Add(-1)
	}
	a.ack.expect()
}

// attemptEnded asks for another job if this job has not reached the caller, which is then still waiting.
func (p *pullMode) attemptEnded(a *Attempt) {
	if a.first && !a.Delivered.Load() {
		p.wanted.Add(1)
	}
}

// invoke delivers the job once. The caller's code cannot be called again after a conflict, as a handler can.
func (p *pullMode) invoke(ctx context.Context, j *job, a *Attempt) (result attempt.Result, endedByTx bool) {
	if j.slot.Hung() {
		// The caller is stuck in an earlier delivery of the job, and cannot take another one.
		err := fmt.Errorf("%w: %w, in an earlier attempt", ErrTimeout, attempt.ErrAbandoned)
		return attempt.Result{Err: err}, false
	}
	return p.invoker.invoke(ctx, j, a, p.deliver)
}

// txRefused makes Ack return the transaction's error.
func (p *pullMode) txRefused(j *job, a *Attempt, err error) {
	if j.anyTxResent && !errors.Is(err, client.ErrUncertain) {
		err = fmt.Errorf("%w: %w", client.ErrUncertain, err) // the request without a response may still be executed
	}
	p.loop.call(func() { a.ack.setResult(err) })
}

// reportStall warns if the caller wants a job while old deliveries occupy every slot, and no timeout will free a slot.
// For example, a loop over Jobs may have skipped deliveries with continue, without finishing them.
func (p *pullMode) reportStall(now time.Time, jobs jobList) {
	waitsForSlot := p.wanted.Load() > 0 && jobs.running() >= p.concurrency
	if !waitsForSlot || p.timeout > 0 {
		return
	}
	for j := range jobs.all() {
		if now.Sub(j.began) < attempt.StallAfter || j.item.Timeout > 0 {
			return
		}
	}
	p.log.Warn("unfinished deliveries occupy every slot; call Ack or Finish on each, or set WithTimeout", "slots", jobs.running())
}
