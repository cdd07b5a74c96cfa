package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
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

// Message is a message of a Call.
type Message struct {
	*store.Message
	Attempt   int // from 1
	Crashes   int
	LastError string

	call    *Call
	index   int             // in call.Messages
	refusal attempt.Refusal // of Message.Commit
	guard   attempt.Refusal // the failed guard of Message.Commit
}

// Commit runs fn in a transaction that also stores the message as handled.
func (m *Message) Commit(ctx context.Context, fn attempt.TxFunc) error {
	err := m.refusal.Track(fn, func(fn attempt.TxFunc) error {
		if err := m.checkOrder(); err != nil {
			return err
		}
		return m.call.commit(ctx, m.call.deliveries[m.index:m.index+1], fn)
	})
	if errors.Is(err, client.ErrGuardFailed) {
		m.guard.Set(err)
	}
	return err
}

// blocksKey returns the error of a transaction after which the message will be delivered again, or nil.
func (m *Message) blocksKey() error {
	call := m.call
	if call.failed.Load() && !call.committer.handled(call.deliveries[m.index]) {
		return cmp.Or(m.refusal.Err(), m.guard.Err())
	}
	return m.refusal.Err()
}

// checkOrder returns an error if the transaction of an earlier message of the batch with the same key will be repeated.
func (m *Message) checkOrder() error {
	for i := range m.index {
		earlier := &m.call.Messages[i]
		if err := earlier.blocksKey(); err != nil && m.Key != "" && earlier.Key == m.Key {
			// err is not wrapped: the handler must not mistake the earlier message's failed guard for this message's.
			return fmt.Errorf("message %s has the same key and comes first: %s", earlier.Offset, err.Error())
		}
	}
	return nil
}

// Done marks the message as handled, unless its call was abandoned or its transaction refused.
func (m *Message) Done() {
	call := m.call
	if !call.commitState.abandoned() && m.refused() == nil && m.checkOrder() == nil {
		call.committer.markHandled(call.deliveries[m.index])
	}
}

// refused returns the refusal of the message's transaction, or else that of its batch.
func (m *Message) refused() error { return cmp.Or(m.refusal.Err(), m.call.refusal.Err()) }
