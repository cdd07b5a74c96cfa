package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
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

// load sets Messages. It returns false if a message cannot be read again.
func (call *Call) load() bool {
	call.Messages = make([]Message, len(call.deliveries))
	for i, d := range call.deliveries {
		m := call.invoker.message(call.invoker.life.reading, d)
		if m == nil {
			call.Messages = nil
			return false
		}
		past, lastError := call.invoker.tracker.history(d)
		call.Messages[i] = Message{
			Message:   m,
			Attempt:   past.failures + past.crashes.Count + 1,
			Crashes:   past.crashes.Count,
			LastError: lastError,
			call:      call,
			index:     i,
		}
	}
	return true
}

// run is the goroutine of the handler.
func (call *Call) run(ctx context.Context) error {
	if !call.phase.CompareAndSwap(handlerPending, handlerStarted) {
		return ErrLeft
	}
	defer func() {
		if call.phase.Swap(handlerSettled) == handlerSettled {
			call.countHang(-1)
		}
	}()
	return call.invoker.handler(ctx, call)
}

// abandon refuses what the handler still does, and counts it as hanging until it returns.
func (call *Call) abandon() {
	if call.state.Swap(callAbandoned) == callInTx { // it has the cursor's turn; giving up the claim fences its transaction
		call.invoker.life.fail(attempt.ErrAbandoned)
		call.invoker.cursor.stopWriting()
	}
	call.countHang(1)
	if call.phase.Swap(handlerSettled) != handlerStarted {
		call.countHang(-1)
	}
}

// countHang adds the call to the hanging ones of its messages, or removes it.
func (call *Call) countHang(n int) {
	for _, d := range call.deliveries {
		call.invoker.slots.hangs.add(call.invoker.rules.id(d), n)
	}
}

// begin reports the start of the call to the hooks, and returns the handler's context.
func (call *Call) begin() (ctx context.Context) {
	iv := call.invoker
	t := iv.topic
	call.number = call.Messages[0].Attempt
	if !report.On(t.Client) {
		return iv.life.handling
	}
	activity := hooks.Activity{Kind: hooks.Process, Name: t.Name, Group: iv.group}
	for i := range call.Messages {
		m := &call.Messages[i]
		activity.Messages = append(activity.Messages, m.Observed(m.Attempt))
	}
	ctx, call.span = store.Recipe.Begin(iv.life.handling, t.Client, activity)
	return ctx
}

// report reports the end of a call that has begun.
func (call *Call) report(v attempt.Verdict) {
	if call.number == 0 {
		return
	}
	iv := call.invoker
	if v.Kind == attempt.Done || iv.tracker.handled(call.deliveries...) {
		report.Messages.Succeeded(iv.log, call.span)
		return
	}
	a := report.Attempt{Span: call.span, ID: call.deliveries[0].offset.String(), Number: call.number, Outcome: hooks.Retry, Err: v.Err}
	switch ended := context.Cause(iv.life.handling); {
	case errors.Is(ended, store.ErrLost) && !errors.Is(ended, errClosing):
		a.Outcome = hooks.Lost
		a.Interruption = ended
	case errors.Is(v.Err, ErrLeft), v.Kind == attempt.Snoozed, v.Kind == attempt.Repeated:
		a.Outcome = hooks.Returned
	case ended != nil:
		a.Outcome = hooks.Returned
		a.Interruption = ended
	case v.Kind == attempt.Dead && len(call.deliveries) == 1:
		a.Outcome = hooks.Dead
	}
	report.Messages.Ended(iv.log, a)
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

// commit is commitOnce, again while the store is full. Others can write the cursor in between.
func (call *Call) commit(ctx context.Context, ds []*delivery, fn attempt.TxFunc) error {
	iv := call.invoker
	waiting, cancel := ctxjoin.WithCancel(ctx, iv.life.handling)
	defer cancel()
	return attempt.AwaitSpace(waiting, func(err error) { iv.repeat(ds, err) }, func() error { return call.commitOnce(ctx, ds, fn) })
}

// commitOnce waits for the cursor's turn, and runs fn in a transaction that also stores the messages as handled.
func (call *Call) commitOnce(ctx context.Context, ds []*delivery, fn attempt.TxFunc) error {
	iv := call.invoker
	if call.state.Load() == callAbandoned {
		return store.ErrLost
	}
	if iv.tracker.committed(ds...) {
		return attempt.ErrHandled
	}
	began := time.Now()
	inTime := ctx.Err() == nil
	if err := iv.cursor.lock(ctx); err != nil {
		call.starved.Store(inTime)
		return err
	}
	defer iv.cursor.unlock()
	waited := time.Since(began)
	if iv.tracker.committed(ds...) { // by the transaction that had the turn
		return attempt.ErrHandled
	}
	if iv.life.failure() != nil {
		return store.ErrLost
	}
	entered := call.state.CompareAndSwap(callRunning, callInTx)
	if !entered {
		return store.ErrLost
	}
	defer call.state.CompareAndSwap(callInTx, callRunning)
	err := iv.cursor.update(ctx, ds, fn)
	timedOut := err != nil && inTime && ctx.Err() != nil
	call.starved.Store(timedOut && waited > time.Since(began)/2)
	switch {
	case err == nil:
		iv.tracker.doneByCommit(ds...)
	case errors.Is(err, store.ErrMoved), attempt.IsLost(err, store.ErrLost):
		iv.life.fail(err)
		return errors.Join(store.ErrLost, err)
	case errors.Is(err, client.ErrUncertain): // the cursor must be read again
		iv.life.fail(err)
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
