package worker

import (
	"cmp"
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// invoker calls a job's handler once, and commits the handler's transaction. Both modes use it, on the job's goroutine.
type invoker struct {
	session *client.Session
	timeout time.Duration // of jobs that do not have their own; 0 for none
	// gate is shared with the client's topic consumers. They pause all handlers to find out which message crashes the process.
	gate *attempt.Gate
	// resultNeedsTx reports whether the job's result must be stored by a transaction, even if the handler has used none.
	resultNeedsTx func(ctx context.Context, j *job, a *Attempt) bool
	committer     *committer
}

// callFunc runs a prepared call of a handler in a slot, and returns the handler's error. Each mode has its own.
type callFunc func(ctx context.Context, slot *attempt.Slot, call attempt.Call) error

// invoke calls the handler. If the handler succeeds and has used a transaction, invoke commits the transaction together
// with the job's completion.
//
// result.Err is the handler's error, and result.Refused is the error of the commit. endedByTx reports that the job has
// left the queue: by the commit, or by a cancellation, in which case result.Refused is ErrCancelled.
func (i *invoker) invoke(ctx context.Context, j *job, a *Attempt, call callFunc) (result attempt.Result, endedByTx bool) {
	err := i.callHandler(ctx, j, a, call)
	if err != nil {
		return attempt.Result{Err: err}, false
	}
	if i.resultNeedsTx(ctx, j, a) {
		a.Tx() // begins a.tx, unless the handler has done so
	}
	if a.tx == nil {
		return attempt.Result{}, false
	}
	endedByTx, err = i.committer.commit(j, a)
	return attempt.Result{Refused: err}, endedByTx
}

func (i *invoker) callHandler(ctx context.Context, j *job, a *Attempt, call callFunc) error {
	leaveGate := i.gate.Enter(ctx)
	defer leaveGate()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	// A call that follows a conflict keeps nothing of the call before it.
	a.tx = nil
	a.Result = nil

	ownTimeout := time.Duration(j.item.Timeout) * time.Millisecond
	return call(ctx, j.slot, attempt.Call{
		ID:      j.id(),
		Timeout: cmp.Or(ownTimeout, i.timeout),
		Session: i.session,
		Handler: func(ctx context.Context) error {
			a.ctx = ctx
			a.Begun.Store(true)
			return a.handler(ctx)
		},
	})
}
