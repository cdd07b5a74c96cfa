package group

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// invoker makes one call of the handler: an ordinary, marked or last one. It is immutable. It runs on the goroutine that
// serves the messages, and a Call uses it from the handler's goroutines.
type invoker struct {
	handler   func(context.Context, *Call) error
	timeout   time.Duration // of a batch
	group     string
	topic     *store.Topic
	partition int
	session   *client.Session
	log       *slog.Logger

	// Shared with the other partitions.
	slots     *slotPool
	probation *probation
	gate      *attempt.Gate
	repeats   *attempt.Repeats

	life       *lifetime
	rules      *rules
	tracker    *tracker
	dispatcher *dispatcher
	cursor     *cursorWriter
}

// callAsPlanned makes an ordinary, marked or last call. A batch is marked if any of its messages is; needsOwnCall keeps
// those with stricter plans out of it.
func (iv *invoker) callAsPlanned(ds []*delivery) (*Call, error) {
	i := slices.IndexFunc(ds, func(d *delivery) bool { return iv.rules.plan(d).Marked })
	if i < 0 {
		return iv.call(ds, nil)
	}
	plan := iv.rules.plan(ds[i])
	if plan.Last {
		return iv.lastCall(ds[i], plan)
	}
	return iv.markedCall(ds, plan, iv.enterGate)
}

// lastCalls lets the last calls of a client's groups run one at a time.
type lastCalls struct {
	once sync.Once
	turn chan struct{} // capacity 1
}

// lastCall is markedCall for a message that has crashed before, and that one more crash would make a dead letter. The
// client's other handlers pause meanwhile, so that they cannot cause that crash (rule last-call-isolation).
func (iv *invoker) lastCall(d *delivery, plan redelivery.Plan) (*Call, error) {
	iv.dispatcher.freeSlot(d)
	calls := client.Local[lastCalls](iv.topic.Client)
	calls.once.Do(func() { calls.turn = make(chan struct{}, 1) })
	select {
	case calls.turn <- struct{}{}:
	case <-iv.life.reading.Done():
		return &Call{}, ErrLeft
	}
	endTurn := attempt.ReleaseWithin(redelivery.LastCallLimit(d.timeout), func() { <-calls.turn })
	defer endTurn()
	isolate := func() (leave func()) { return iv.gate.Isolate(iv.life.reading, redelivery.IsolationLimit(d.timeout)) }
	return iv.markedCall([]*delivery{d}, plan, isolate)
}

// markedCall makes a call that the cursor counts as a crash until the call has ended (rule crash-mark). The call first
// waits until the member's other marked calls allow it to start (rule crash-probation).
func (iv *invoker) markedCall(ds []*delivery, plan redelivery.Plan, enter func() (leave func())) (*Call, error) {
	permit := iv.probation.admit(iv.life.reading, plan, func() { iv.dispatcher.freeSlot(ds[0]) })
	if permit == nil {
		return &Call{}, ErrLeft
	}
	defer permit.end()
	leave := func() {}
	defer func() { leave() }() // when the mark is gone
	call, err := iv.call(ds, func() error {
		leave = enter()
		if iv.life.stopped() {
			return ErrLeft
		}
		permit.start(ds[0].timeout)
		iv.tracker.mark(ds)
		return iv.cursor.commit(nil)
	})
	if permit.started() {
		iv.tracker.unmark(ds, plan)
		if plan.Alone() && iv.life.failure() == nil {
			_ = iv.cursor.commit(nil) // before the next marked call starts; an error has failed the consumer
		}
		iv.cursor.commitSoon()
	}
	return call, err
}

// call runs the handler in the first message's slot, which the caller must free. It returns ErrLeft if the consumer
// stops before the handler starts. step, if set, runs between taking the slot and starting the handler, and must pass
// the client's gate.
func (iv *invoker) call(ds []*delivery, step func() error) (*Call, error) {
	call := &Call{invoker: iv, deliveries: ds}
	if !iv.dispatcher.admit(call) {
		return call, ErrLeft
	}
	defer iv.dispatcher.exit(call)
	if step == nil {
		defer iv.enterGate()()
	}
	if iv.life.stopped() {
		return call, ErrLeft
	}
	loaded := call.load()
	if !loaded {
		return call, ErrLeft
	}
	if step != nil {
		if err := step(); err != nil {
			return call, ErrLeft
		}
	}
	if iv.life.stopped() {
		return call, ErrLeft
	}
	timeout := iv.timeout
	if len(ds) == 1 {
		timeout = ds[0].timeout
	}
	began := time.Now()
	err := ds[0].slot.Call(call.begin(), attempt.Call{ID: ds[0].offset.String(), Timeout: timeout, Session: iv.session, Handler: call.run})
	if errors.Is(err, attempt.ErrAbandoned) {
		call.abandon()
		return call, err
	}
	iv.slots.load.returned(time.Since(began))
	return call, err
}

// enterGate waits while a last call of the client runs alone, or until the consumer stops.
func (iv *invoker) enterGate() (leave func()) { return iv.gate.Enter(iv.life.reading) }

// refuse returns the Call of an attempt that fails without the handler, to be reported.
func (iv *invoker) refuse(d *delivery) *Call {
	call := &Call{invoker: iv, deliveries: []*delivery{d}}
	loaded := call.load()
	if loaded {
		call.begin()
	}
	return call
}

// message returns a delivery's message, and reads it again if the window has dropped it. It returns nil if that fails,
// or if the message has been trimmed; then it is skipped, and trimming has reported the loss.
func (iv *invoker) message(ctx context.Context, d *delivery) *store.Message {
	m := iv.tracker.message(d)
	if m != nil {
		return m
	}
	m, err := iv.topic.Reread(ctx, iv.partition, d.record, d.offset)
	switch {
	case err != nil && ctx.Err() == nil:
		iv.life.fail(err)
	case err == nil && m == nil:
		iv.tracker.done(d)
	}
	return m
}

// repeat counts and reports a call or commit that is repeated without counting an attempt. The first of its messages
// has the count.
func (iv *invoker) repeat(ds []*delivery, cause error) {
	repeats := iv.tracker.recordRepeat(ds[0], cause)
	iv.repeats.Report(ds[0].offset.String(), repeats, cause)
}
