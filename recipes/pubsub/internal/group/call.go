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

// The states of a Call.
const (
	callRunning = iota
	callInTx
	callAbandoned
)

// The phases of a handler's goroutine.
const (
	handlerPending = iota
	handlerStarted
	handlerSettled // it has returned, or is counted as hanging
)

// Call is one call of the handler.
type Call struct {
	// Messages are in order and of one partition. There are several only in a batch.
	Messages []Message

	invoker    *invoker
	deliveries []*delivery
	span       report.Span
	number     int // of the first message's attempt, once the call has begun
	state      atomic.Int32
	phase      atomic.Int32
	refusal    attempt.Refusal // of a transaction for all its messages
	guard      attempt.Refusal // the failure of a guard in such a transaction, if there are several
	failed     atomic.Bool     // see Fail
	starved    atomic.Bool     // its last transaction timed out waiting for those of others
}

// Fail records that a batch will be delivered again, while its handler still runs.
func (call *Call) Fail() { call.failed.Store(true) }

// refused returns the first refusal of a transaction that leaves a message of the call without its commit. A failed
// guard of a batch may concern only one message, so it counts for all that the handler has not marked as handled.
func (call *Call) refused() error {
	for i := range call.Messages {
		if call.invoker.tracker.committed(call.deliveries[i]) {
			continue
		}
		if err := call.Messages[i].refused(); err != nil {
			return err
		}
		if err := call.guard.Err(); err != nil && !call.invoker.tracker.handled(call.deliveries[i]) {
			return err
		}
	}
	return nil
}

// Commit runs fn in a transaction that also stores all messages of the call as handled.
func (call *Call) Commit(ctx context.Context, fn attempt.TxFunc) error {
	err := call.refusal.Track(fn, func(fn attempt.TxFunc) error { return call.commit(ctx, call.deliveries, fn) })
	if errors.Is(err, attempt.ErrHandled) { // perhaps only some of them are
		call.refusal.Set(err)
	}
	if len(call.Messages) > 1 && errors.Is(err, client.ErrGuardFailed) {
		call.guard.Set(err)
	}
	return err
}

// Message is a message of a Call.
type Message struct {
	*store.Message
	Attempt   int // from 1
	Crashes   int
	LastError string

	call    *Call
	index   int
	refusal attempt.Refusal
	guard   attempt.Refusal // the failure of a guard in its transaction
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
	if call.failed.Load() && !call.invoker.tracker.handled(call.deliveries[m.index]) {
		return cmp.Or(m.refusal.Err(), m.guard.Err())
	}
	return m.refusal.Err()
}

// checkOrder returns an error if the transaction of an earlier message of the batch with the same key will be repeated.
func (m *Message) checkOrder() error {
	for i := range m.index {
		earlier := &m.call.Messages[i]
		if err := earlier.blocksKey(); err != nil && m.Key != "" && earlier.Key == m.Key {
			// The handler must not take the failure of the earlier message's guard for that of this one's.
			return fmt.Errorf("message %s has the same key and comes first: %s", earlier.Offset, err.Error())
		}
	}
	return nil
}

// Done marks the message as handled, unless its call was abandoned or its transaction refused.
func (m *Message) Done() {
	call := m.call
	if call.state.Load() != callAbandoned && m.refused() == nil && m.checkOrder() == nil {
		call.invoker.tracker.succeed(call.deliveries[m.index])
	}
}

// refused returns the refusal of the message's transaction, or else that of its batch.
func (m *Message) refused() error { return cmp.Or(m.refusal.Err(), m.call.refusal.Err()) }
