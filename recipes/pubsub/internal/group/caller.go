package group

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// callAsPlanned makes an ordinary, marked or last call. A batch is marked if any of its messages is; needsOwnCall keeps
// those with stricter plans out of it.
func (c *consumer) callAsPlanned(ds []*delivery) (*Call, error) {
	i := slices.IndexFunc(ds, func(d *delivery) bool { return c.plan(d).Marked })
	if i < 0 {
		return c.call(ds, nil)
	}
	plan := c.plan(ds[i])
	if plan.Last {
		return c.lastCall(ds[i], plan)
	}
	return c.markedCall(ds, plan, c.enterGate)
}

// lastCalls lets the last calls of a client's groups run one at a time.
type lastCalls struct {
	once sync.Once
	turn chan struct{} // capacity 1
}

// lastCall is markedCall while the client's other handlers pause (C6).
func (c *consumer) lastCall(d *delivery, plan redelivery.Plan) (*Call, error) {
	c.freeSlot(d)
	calls := client.Local[lastCalls](c.member.topic.Client)
	calls.once.Do(func() { calls.turn = make(chan struct{}, 1) })
	select {
	case calls.turn <- struct{}{}:
	case <-c.reading.Done():
		return &Call{}, ErrLeft
	}
	endTurn := attempt.ReleaseWithin(redelivery.LastCallLimit(d.timeout), func() { <-calls.turn })
	defer endTurn()
	isolate := func() (leave func()) { return c.member.gate.Isolate(c.reading, redelivery.IsolationLimit(d.timeout)) }
	return c.markedCall([]*delivery{d}, plan, isolate)
}

// markedCall makes a call that the cursor counts as a crash until it has ended (C2, C5). enter waits for the client's gate.
func (c *consumer) markedCall(ds []*delivery, plan redelivery.Plan, enter func() (leave func())) (*Call, error) {
	permit := c.member.probation.admit(c.reading, plan, func() { c.freeSlot(ds[0]) })
	if permit == nil {
		return &Call{}, ErrLeft
	}
	defer permit.end()
	leave := func() {}
	defer func() { leave() }() // when the mark is gone
	call, err := c.call(ds, func() error {
		leave = enter()
		if c.reading.Err() != nil {
			return ErrLeft
		}
		permit.start(ds[0].timeout)
		c.mark(ds)
		return c.commit(nil)
	})
	if permit.started() {
		c.unmark(ds, plan)
		if plan.Alone() && c.failure() == nil {
			_ = c.commit(nil) // before the next marked call starts; an error has failed the consumer
		}
		c.dirty.Notify()
	}
	return call, err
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

// refuse returns the Call of an attempt that fails without the handler, to be reported.
func (c *consumer) refuse(d *delivery) *Call {
	call := &Call{consumer: c, deliveries: []*delivery{d}}
	if call.load() {
		call.begin()
	}
	return call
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

// repeat counts and reports a call or commit that is repeated without counting an attempt. The first of its messages
// has the count.
func (c *consumer) repeat(ds []*delivery, cause error) {
	first, text := ds[0], store.ShortError(cause)
	c.mu.Lock()
	first.repeats++
	first.lastError = text
	repeats := first.repeats
	c.mu.Unlock()
	c.dirty.Notify()
	c.member.repeats.Report(first.offset.String(), repeats, cause)
}
