package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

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

// Fail records that a batch will be delivered again, while its handler still runs.
func (call *Call) Fail() { call.failed.Store(true) }

// blocksKey returns the error of a transaction after which the message will be delivered again, or nil.
func (m *Message) blocksKey() error {
	call := m.call
	if call.failed.Load() && !call.consumer.handled(call.deliveries[m.index]) {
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
		call.consumer.succeed(call.deliveries[m.index])
	}
}

// refused returns the refusal of the message's transaction, or else that of its batch.
func (m *Message) refused() error { return cmp.Or(m.refusal.Err(), m.call.refusal.Err()) }

// refused returns the first refusal of a transaction that leaves a message of the call without its commit. A failed
// guard of a batch may concern only one message, so it counts for all that the handler has not marked as handled.
func (call *Call) refused() error {
	for i := range call.Messages {
		if call.consumer.committed(call.deliveries[i]) {
			continue
		}
		if err := call.Messages[i].refused(); err != nil {
			return err
		}
		if err := call.guard.Err(); err != nil && !call.consumer.handled(call.deliveries[i]) {
			return err
		}
	}
	return nil
}

// commit is commitOnce, again while the store is full. Others can write the cursor in between.
func (call *Call) commit(ctx context.Context, ds []*delivery, fn attempt.TxFunc) error {
	c := call.consumer
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.handling, cancel)()
	return attempt.AwaitSpace(waiting, func(err error) { c.repeat(ds, err) }, func() error { return call.commitOnce(ctx, ds, fn) })
}

func (call *Call) commitOnce(ctx context.Context, ds []*delivery, fn attempt.TxFunc) error {
	c := call.consumer
	if call.state.Load() == callAbandoned {
		return store.ErrLost
	}
	if c.committed(ds...) {
		return attempt.ErrHandled
	}
	began, inTime := time.Now(), ctx.Err() == nil
	if err := c.lock(ctx); err != nil {
		call.starved.Store(inTime)
		return err
	}
	defer c.unlock()
	waited := time.Since(began)
	if c.committed(ds...) { // by the transaction that had the turn
		return attempt.ErrHandled
	}
	if c.failure() != nil || !call.state.CompareAndSwap(callRunning, callInTx) {
		return store.ErrLost
	}
	defer call.state.CompareAndSwap(callInTx, callRunning)
	fence, next := c.snapshot(), c.snapshot(ds...)
	err := c.slot.Update(ctx, next.Encode(), fence.Encode(), fn)
	call.starved.Store(err != nil && inTime && ctx.Err() != nil && waited > time.Since(began)/2)
	switch {
	case err == nil:
		c.doneByCommit(ds...)
	case errors.Is(err, store.ErrMoved), attempt.IsLost(err, store.ErrLost):
		c.fail(err)
		return errors.Join(store.ErrLost, err)
	case errors.Is(err, client.ErrUncertain): // the cursor must be read again
		c.fail(err)
	}
	return err
}

// committed reports whether any of the messages has had its commit.
func (c *consumer) committed(ds ...*delivery) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(ds, func(d *delivery) bool { return d.committed })
}

// doneByCommit marks messages as handled, and refuses further transactions for them. The caller has the turn.
// The commit has listed them in the cursor, which needs another write only if it can now advance.
func (c *consumer) doneByCommit(ds ...*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.window.cursor.Succeeded = time.Now().UnixMilli()
	before := c.window.cursor.After
	for _, d := range ds {
		d.committed = true
		c.window.done(d)
	}
	notify(c.room)
	if c.window.cursor.After != before {
		notify(c.dirty)
	}
}
