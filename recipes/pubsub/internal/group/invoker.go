package group

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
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
