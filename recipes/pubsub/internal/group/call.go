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
// A handler may ignore the error of a commit, so the Call remembers two kinds of errors. A refusal means that the
// handler's transaction could not be committed: the message stays unhandled even if the handler returns nil. A failed
// guard (client.ErrGuardFailed) means that the handler's own condition for the transaction was false.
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

	refusal attempt.Refusal // of Call.Commit
	guard   attempt.Refusal // the failed guard of Call.Commit, if there are several messages
	failed  atomic.Bool     // see Fail
}

// Fail records that a batch will be delivered again, while its handler still runs.
func (call *Call) Fail() { call.failed.Store(true) }

// refused returns the first refusal among the messages that are not committed, or nil. A failed guard of a whole batch
// may concern only one message, so it counts as a refusal for every message that the handler has not marked as handled.
func (call *Call) refused() error {
	for i := range call.Messages {
		if call.committer.committed(call.deliveries[i]) {
			continue
		}
		if err := call.Messages[i].refused(); err != nil {
			return err
		}
		if err := call.guard.Err(); err != nil && !call.committer.handled(call.deliveries[i]) {
			return err
		}
	}
	return nil
}

// Commit runs fn in a transaction that also stores all messages of the call as handled.
func (call *Call) Commit(ctx context.Context, fn attempt.TxFunc) error {
	err := call.refusal.Track(fn, func(fn attempt.TxFunc) error { return call.commit(ctx, call.deliveries, fn) })
	if errors.Is(err, attempt.ErrHandled) { // perhaps only some messages are, and the others must be delivered again
		call.refusal.Set(err)
	}
	if len(call.Messages) > 1 && errors.Is(err, client.ErrGuardFailed) {
		call.guard.Set(err)
	}
	return err
}

// commit runs fn in a transaction that also stores the given messages of the call as handled.
func (call *Call) commit(ctx context.Context, ds []*delivery, fn attempt.TxFunc) error {
	return call.committer.commit(ctx, &call.commitState, ds, fn)
}
