package worker

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// mode makes the decisions in which the two ways to consume a queue differ:
//
//	                                 pushMode (Run)                pullMode (Jobs and Receive)
//	a job starts                     when a slot is free           when the caller also wants a job
//	the handler                      is the user's function        delivers the job to the caller, and waits for Ack
//	after a transaction's conflict   the handler is called again   Ack returns the error, and the job is retried
//	while the job's handler hangs    a retry may call it again     a retry fails without a delivery
//	the write of the job's end       is not waited for             is waited for by Ack
//
// invoke and txRefused are called on the job's goroutine, and the other methods on the loop.
type mode interface {
	// startable returns how many jobs may start if so many slots are free.
	startable(freeSlots int) int
	// attemptBegan is called before each invoke.
	attemptBegan(a *Attempt)
	// invoke calls the handler and commits its transaction. The results are those of [invoker.invoke].
	invoke(ctx context.Context, j *job, a *Attempt) (result attempt.Result, endedByTx bool)
	// txRefused is called after invoke if the handler's transaction was refused, and the job has not ended.
	txRefused(j *job, a *Attempt, err error)
	// attemptEnded is called last.
	attemptEnded(a *Attempt)
	// reportStall logs a warning if the program keeps jobs from starting by mistake. It is called periodically.
	reportStall(now time.Time, jobs jobList)
}

// conflictsMax is the count of repeats up to which a job keeps its slot after a conflict. Beyond that count, the job
// waits in the store.
const conflictsMax = 64

// pushMode is the mode of Run.
type pushMode struct {
	invoker *invoker
	loop    *mailbox
	// countRepeat counts a call that is repeated without counting a failure.
	countRepeat func(j *job, cause error)
}

func (*pushMode) startable(freeSlots int) int { return freeSlots }

// invoke calls the handler again after each conflict of its transaction, within the same attempt.
func (p *pushMode) invoke(ctx context.Context, j *job, a *Attempt) (result attempt.Result, endedByTx bool) {
	for conflicts := 0; ; conflicts++ {
		result, endedByTx = p.invoker.invoke(ctx, j, a, callInSlot)
		if a.metConflict(result.Err) {
			// The handler has returned a conflict that one of its reads found. That counts like a refused commit.
			result = attempt.Result{Refused: result.Err}
		}
		if !errors.Is(result.Refused, client.ErrConflict) || j.item.Repeats >= conflictsMax {
			return result, endedByTx
		}
		if !p.awaitRepeat(j, conflicts) {
			return result, false
		}
		p.countRepeat(j, result.Refused)
	}
}

// awaitRepeat waits for the backoff after a conflict, and then for the rate limits. It returns false if the job's context
// ends first.
func (p *pushMode) awaitRepeat(j *job, earlierConflicts int) bool {
	if !retry.Pause(j.ctx, earlierConflicts) {
		return false
	}
	return j.awaitRateLimits(p.loop, func() bool { return j.ctx.Err() == nil })
}

// callInSlot is the [callFunc] of pushMode.
func callInSlot(ctx context.Context, slot *attempt.Slot, call attempt.Call) error {
	return slot.Call(ctx, call)
}

// The remaining methods serve a caller that asks for jobs and acknowledges them, which Run does not have.

func (*pushMode) attemptBegan(*Attempt)           {}
func (*pushMode) txRefused(*job, *Attempt, error) {}
func (*pushMode) attemptEnded(*Attempt)           {}
func (*pushMode) reportStall(time.Time, jobList)  {}
