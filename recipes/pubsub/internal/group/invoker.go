package group

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// The values of Call.handlerPhase. A call can be abandoned just as its handler starts or returns. The phase decides that
// race, so that only a handler that still runs stays counted as hanging.
const (
	handlerPending = iota // the handler has not started
	handlerStarted        // the handler runs
	handlerSettled        // the handler has returned, or the call is abandoned
)

// callAdmission decides when a call may run. The dispatcher implements it.
type callAdmission interface {
	// admit waits until the call has a slot and the partition is not paused. It returns false if the consumer stops.
	admit(*Call) bool
	// exit records that an admitted call has returned or was abandoned.
	exit(*Call)
}

// invoker makes one call of the handler. If the handler does not return soon after its context has ended, the call is
// abandoned: the invoker stops waiting, and counts the call as hanging until the handler returns. An invoker is
// immutable and safe for concurrent use.
type invoker struct {
	handler      func(context.Context, *Call) error
	batchTimeout time.Duration // a single message has its own timeout
	session      *client.Session
	reading      context.Context // ends when the consumer stops: no more calls may start
	admission    callAdmission
	gate         *attempt.Gate // shared by all handlers of the client
	committer    *committer

	// load is [loader.load]. It sets Call.Messages. It returns false if a message cannot be read.
	load func(context.Context, *Call) bool
	// reportStart is [reporter.start]. It reports the start of a call, and returns the handler's context.
	reportStart func(*Call) context.Context
	// recordDuration records the duration of a call that has returned.
	recordDuration func(time.Duration)
	// addHangs adds n to the number of a message's hanging calls.
	addHangs func(d *delivery, n int)
}

// call runs the handler in the first message's slot, which the caller must free. It returns the handler's result, or
// ErrLeft if the handler does not start, for example because the consumer stops.
//
// prepare is nil for an ordinary call. Otherwise prepare runs directly before the handler, when the call has its slot
// and its messages, and must itself enter the client's gate.
func (iv *invoker) call(ds []*delivery, prepare func() error) (*Call, error) {
	call := &Call{committer: iv.committer, deliveries: ds}
	admitted := iv.admission.admit(call)
	if !admitted {
		return call, ErrLeft
	}
	defer iv.admission.exit(call)
	if prepare == nil {
		leaveGate := iv.enterGate()
		defer leaveGate()
	}
	if iv.stopped() {
		return call, ErrLeft
	}
	loaded := iv.load(iv.reading, call)
	if !loaded {
		return call, ErrLeft
	}
	if prepare != nil {
		if err := prepare(); err != nil {
			return call, ErrLeft
		}
	}
	if iv.stopped() {
		return call, ErrLeft
	}
	return call, iv.runInSlot(call)
}

// skipHandler reports the start of an attempt that fails without calling the handler. The caller reports the end of the
// returned Call.
func (iv *invoker) skipHandler(d *delivery) *Call {
	call := &Call{committer: iv.committer, deliveries: []*delivery{d}}
	loaded := iv.load(iv.reading, call)
	if loaded {
		iv.reportStart(call)
	}
	return call
}

func (iv *invoker) stopped() bool { return iv.reading.Err() != nil }

// enterGate waits while the client's handlers are paused for a call that must run alone, or until the consumer stops.
func (iv *invoker) enterGate() (leave func()) { return iv.gate.Enter(iv.reading) }

// runInSlot starts the handler in a new goroutine, and waits until the handler returns or the call is abandoned.
func (iv *invoker) runInSlot(call *Call) error {
	first := call.deliveries[0]
	timeout := iv.batchTimeout
	if len(call.deliveries) == 1 {
		timeout = first.timeout
	}
	began := time.Now()
	ctx := iv.reportStart(call)
	err := first.slot.Call(ctx, attempt.Call{
		ID:      first.offset.String(),
		Timeout: timeout,
		Session: iv.session,
		Handler: func(ctx context.Context) error { return iv.runHandler(ctx, call) },
	})
	if errors.Is(err, attempt.ErrAbandoned) {
		iv.abandon(call)
		return err
	}
	iv.recordDuration(time.Since(began))
	return err
}

// runHandler is the body of the handler's goroutine.
func (iv *invoker) runHandler(ctx context.Context, call *Call) error {
	started := call.handlerPhase.CompareAndSwap(handlerPending, handlerStarted)
	if !started { // the call is already abandoned
		return ErrLeft
	}
	defer func() {
		before := call.handlerPhase.Swap(handlerSettled)
		if before == handlerSettled { // abandon has counted the call as hanging
			iv.countHang(call, -1)
		}
	}()
	return iv.handler(ctx, call)
}

// abandon refuses the handler's further commits, and counts the call as hanging until the handler returns.
func (iv *invoker) abandon(call *Call) {
	iv.committer.abandon(&call.commitState)
	iv.countHang(call, 1) // before the phase changes, so that runHandler never subtracts first
	before := call.handlerPhase.Swap(handlerSettled)
	if before != handlerStarted { // the handler has just returned, or will never start
		iv.countHang(call, -1)
	}
}

// countHang adds n, which is 1 or -1, to the hanging calls of each message of the call.
func (iv *invoker) countHang(call *Call, n int) {
	for _, d := range call.deliveries {
		iv.addHangs(d, n)
	}
}
