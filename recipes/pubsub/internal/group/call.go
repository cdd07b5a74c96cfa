package group

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// ErrLeft is a handler's result that leaves the messages to the next owner, and counts no attempt.
var ErrLeft = errors.New("messages are left to the next owner")

// Call is one call of the handler. Through the Call and its Messages, the handler can commit messages before it returns.
//
// A handler may ignore the error of a commit and return nil. What follows depends on the error, so the Call remembers it:
//
//   - A refusal is a failure that the handler has not chosen, such as a conflict or an outage. The message is delivered again.
//   - An error that the transaction's function has made itself means that the handler skips the message, which counts as handled.
//   - A failed guard (client.ErrGuardFailed) is a condition of the handler that was false, and skips the message likewise.
//     But if the transaction was for several messages, it is unknown which of them the guard concerns. So the messages
//     that the handler has not marked as done are delivered again.
type Call struct {
	// Messages are in order and of one partition. There are several only in a batch.
	Messages []Message

	deliveries   []*delivery // the consumer's state of each of Messages
	committer    *committer
	commitState  commitState
	handlerPhase atomic.Int32 // handlerPending, handlerStarted or handlerSettled; used by the invoker

	// Set by the reporter when the call starts.
	span          report.Span
	attemptNumber int // of the first message

	refusal  attempt.Refusal // of Call.Commit
	guardErr attempt.Refusal // the failed guard of Call.Commit, if there are several messages
	failed   atomic.Bool     // see Fail
}

// Fail records that the handler has called Batch.Fail, so the batch's unhandled messages will be delivered again.
func (call *Call) Fail() { call.failed.Store(true) }

// refused returns the first commit error for which a message of the call must be delivered again, or nil.
func (call *Call) refused() error {
	for i := range call.Messages {
		if call.committer.committed(call.deliveries[i]) {
			continue
		}
		if err := call.Messages[i].refused(); err != nil {
			return err
		}
		if err := call.guardErr.Err(); err != nil && !call.committer.handled(call.deliveries[i]) {
			return err
		}
	}
	return nil
}

// Commit runs fn in a transaction that also stores all messages of the call as handled.
func (call *Call) Commit(ctx context.Context, fn attempt.TxFunc) error {
	err := call.refusal.Track(fn, func(fn attempt.TxFunc) error { return call.commit(ctx, call.deliveries, fn) })
	if errors.Is(err, attempt.ErrHandled) {
		// At least one message was already committed, so the transaction did not run. Track does not count that as a
		// refusal, but the other messages must be delivered again.
		call.refusal.Set(err)
	}
	if len(call.Messages) > 1 && errors.Is(err, client.ErrGuardFailed) {
		call.guardErr.Set(err)
	}
	return err
}

// commit runs fn in a transaction that also stores the given messages of the call as handled.
func (call *Call) commit(ctx context.Context, ds []*delivery, fn attempt.TxFunc) error {
	return call.committer.commit(ctx, &call.commitState, ds, fn)
}
