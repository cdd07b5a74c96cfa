package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Message is a message of a Call.
type Message struct {
	*store.Message
	Attempt   int // from 1
	Crashes   int
	LastError string

	call     *Call
	index    int             // in call.Messages
	refusal  attempt.Refusal // of Message.Commit
	guardErr attempt.Refusal // the failed guard of Message.Commit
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
		m.guardErr.Set(err)
	}
	return err
}

// redeliveryCause returns the error of m.Commit for which m will be delivered again, or nil. A failed guard normally skips
// the message, but not after Call.Fail.
func (m *Message) redeliveryCause() error {
	call := m.call
	if call.failed.Load() && !call.committer.handled(call.deliveries[m.index]) {
		return cmp.Or(m.refusal.Err(), m.guardErr.Err())
	}
	return m.refusal.Err()
}

// checkOrder returns an error if m must not finish yet, because an earlier message of the batch has the same key, and will
// be delivered again after a failed commit.
func (m *Message) checkOrder() error {
	for i := range m.index {
		earlier := &m.call.Messages[i]
		err := earlier.redeliveryCause()
		if err != nil && m.Key != "" && earlier.Key == m.Key {
			// err is not wrapped: the handler must not mistake the earlier message's failed guard for this message's.
			return fmt.Errorf("message %s has the same key and comes first: %s", earlier.Offset, err.Error())
		}
	}
	return nil
}

// Done marks the message as handled. It does nothing if the call was abandoned, the message's transaction was refused, or
// an earlier message with the same key will be delivered again after a failed commit.
func (m *Message) Done() {
	call := m.call
	if !call.commitState.abandoned() && m.refused() == nil && m.checkOrder() == nil {
		call.committer.markHandled(call.deliveries[m.index])
	}
}

// refused returns the refusal of the message's transaction, or else that of its batch.
func (m *Message) refused() error { return cmp.Or(m.refusal.Err(), m.call.refusal.Err()) }
