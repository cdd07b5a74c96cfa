package group

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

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

	consumer   *consumer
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

// call runs the handler in the first message's slot, which the caller must free. It returns ErrLeft if the consumer stops
// before the handler starts. step, if set, runs between taking the slot and starting the handler, and must pass the
// client's gate.
func (c *consumer) call(ds []*delivery, step func() error) (*Call, error) {
	m := c.member
	call := &Call{consumer: c, deliveries: ds}
	if !c.admit(call) {
		return call, ErrLeft
	}
	defer c.exit(call)
	if step == nil {
		defer c.enterGate()()
	}
	if c.reading.Err() != nil || !call.load() || step != nil && step() != nil || c.reading.Err() != nil {
		return call, ErrLeft
	}
	timeout := m.Timeout
	if len(ds) == 1 {
		timeout = ds[0].timeout
	}
	began := time.Now()
	err := ds[0].slot.Call(call.begin(), attempt.Call{ID: ds[0].offset.String(), Timeout: timeout, Session: m.session, Handler: call.run})
	if errors.Is(err, attempt.ErrAbandoned) {
		call.abandon()
		return call, err
	}
	m.load.returned(time.Since(began))
	return call, err
}

// enterGate waits while a last call of the client runs alone, or until the consumer stops.
func (c *consumer) enterGate() (leave func()) { return c.member.gate.Enter(c.reading) }

// admit waits until a call has a slot and no handover is in progress. exit must follow, unless it returns false: the
// consumer has stopped.
func (c *consumer) admit(call *Call) bool {
	d := call.deliveries[0]
	for c.ensureSlot(d) {
		c.member.load.started.Add(1)
		resumed := c.enter(call)
		if resumed == nil {
			return true
		}
		c.freeSlot(d)
		select {
		case <-resumed:
		case <-c.reading.Done():
			return false
		}
	}
	return false
}

// refuse returns the Call of an attempt that fails without the handler, to be reported.
func (c *consumer) refuse(d *delivery) *Call {
	call := &Call{consumer: c, deliveries: []*delivery{d}}
	if call.load() {
		call.begin()
	}
	return call
}

// load sets Messages. It returns false if a message cannot be read again.
func (call *Call) load() bool {
	call.Messages = make([]Message, len(call.deliveries))
	for i, d := range call.deliveries {
		m := call.consumer.message(call.consumer.reading, d)
		if m == nil {
			call.Messages = nil
			return false
		}
		call.consumer.mu.Lock()
		call.Messages[i] = Message{Message: m, Attempt: d.failures + d.crashes.Count + 1, Crashes: d.crashes.Count, LastError: d.lastError, call: call, index: i}
		call.consumer.mu.Unlock()
	}
	return true
}

// message returns a delivery's message, and reads it again if the window has dropped it. It returns nil if that fails,
// or if the message has been trimmed; then it is skipped, and trimming has reported the loss.
func (c *consumer) message(ctx context.Context, d *delivery) *store.Message {
	c.mu.Lock()
	m := d.message
	c.mu.Unlock()
	if m != nil {
		return m
	}
	m, err := c.member.topic.Reread(ctx, c.partition, d.record, d.offset)
	switch {
	case err != nil && ctx.Err() == nil:
		c.fail(err)
	case err == nil && m == nil:
		c.done(d)
	}
	return m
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
	return call.consumer.member.Handle(ctx, call)
}

// abandon refuses what the handler still does, and counts it as hanging until it returns.
func (call *Call) abandon() {
	if call.state.Swap(callAbandoned) == callInTx { // it has the cursor's turn; giving up the claim fences its transaction
		call.consumer.fail(attempt.ErrAbandoned)
		call.consumer.stopWriting()
	}
	call.countHang(1)
	if call.phase.Swap(handlerSettled) != handlerStarted {
		call.countHang(-1)
	}
}

// countHang adds the call to the hanging ones of its messages, or removes it.
func (call *Call) countHang(n int) {
	for _, d := range call.deliveries {
		call.consumer.member.hangs.add(call.consumer.id(d), n)
	}
}

// begin reports the start of the call to the hooks, and returns the handler's context.
func (call *Call) begin() (ctx context.Context) {
	c, t := call.consumer, call.consumer.member.topic
	call.number = call.Messages[0].Attempt
	if !report.On(t.Client) {
		return c.handling
	}
	activity := hooks.Activity{Kind: hooks.Process, Name: t.Name, Group: c.member.Name}
	for i := range call.Messages {
		m := &call.Messages[i]
		activity.Messages = append(activity.Messages, m.Observed(m.Attempt))
	}
	ctx, call.span = store.Recipe.Begin(c.handling, t.Client, activity)
	return ctx
}

// report reports the end of a call that has begun.
func (call *Call) report(v attempt.Verdict) {
	if call.number == 0 {
		return
	}
	c := call.consumer
	if v.Kind == attempt.Done || c.handled(call.deliveries...) {
		report.Messages.Succeeded(c.member.log, call.span)
		return
	}
	a := report.Attempt{Span: call.span, ID: call.deliveries[0].offset.String(), Number: call.number, Outcome: hooks.Retry, Err: v.Err}
	switch ended := context.Cause(c.handling); {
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
	report.Messages.Ended(c.member.log, a)
}
