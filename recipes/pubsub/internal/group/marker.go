package group

import (
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// crashMarks is what a marker needs of the tracker. Between mark and unmark, each write of the cursor stores one extra crash
// for the messages.
type crashMarks interface {
	mark([]*delivery)
	unmark([]*delivery, redelivery.Plan)
}

// marker finds out which message crashes the process. A dying process cannot record the cause, so the call of a
// suspected message is marked: the cursor stores a crash before the handler starts, and the crash is removed when the
// call ends. Other calls go straight to the invoker. Package redelivery has the rules that the comments name.
//
// The more a message is suspected, the fewer calls may run beside its call. The [redelivery.Plan] says which apply:
//
//	starts alone   no other marked call of the member starts at about the same time
//	runs alone     no other marked call of the member runs meanwhile
//	last call      one more crash makes the message a dead letter, so all other handlers of the client pause
//
// A marker is immutable, and runs on the goroutine that serves the messages.
type marker struct {
	// Shared with the other partitions.
	client    *client.Client
	gate      *attempt.Gate // pauses all handlers of the client
	probation *probation    // admits the marked calls of the member

	life    *lifetime
	marks   crashMarks
	cursor  *cursorWriter
	invoker *invoker

	// plan returns whether the message's call is marked, and which calls may run beside it.
	plan func(*delivery) redelivery.Plan
	// freeSlot lets other messages use the message's slot. The invoker takes a slot again for the call.
	freeSlot func(*delivery)
}

// callAsPlanned makes an ordinary, marked or last call, and returns the handler's result. If the consumer stops first,
// the error is ErrLeft. A batch is marked if any of its messages is. A message that must start or run alone is never in
// a batch of several.
func (m *marker) callAsPlanned(ds []*delivery) (*Call, error) {
	i := slices.IndexFunc(ds, func(d *delivery) bool { return m.plan(d).Marked })
	if i < 0 {
		return m.invoker.call(ds, nil)
	}
	plan := m.plan(ds[i])
	if plan.Last {
		return m.lastCall(ds[i], plan)
	}
	return m.markedCall(ds, plan, m.invoker.enterGate)
}

// lastCalls lets the last calls of a client's groups run one at a time.
type lastCalls struct {
	once sync.Once
	lock chan struct{} // capacity 1: full while a last call holds the lock
}

// lastCall is markedCall for a message that has crashed before, and that one more crash would make a dead letter. The
// client's other handlers pause meanwhile, so that they cannot cause that crash (rule last-call-isolation).
func (m *marker) lastCall(d *delivery, plan redelivery.Plan) (*Call, error) {
	m.freeSlot(d)
	calls := client.Local[lastCalls](m.client)
	calls.once.Do(func() { calls.lock = make(chan struct{}, 1) })
	select {
	case calls.lock <- struct{}{}:
	case <-m.life.reading.Done():
		return &Call{}, ErrLeft
	}
	// The lock is released after a time limit at the latest, in case the handler hangs.
	unlock := attempt.ReleaseWithin(redelivery.LastCallLimit(d.timeout), func() { <-calls.lock })
	defer unlock()
	isolate := func() (leave func()) { return m.gate.Isolate(m.life.reading, redelivery.IsolationLimit(d.timeout)) }
	return m.markedCall([]*delivery{d}, plan, isolate)
}

// markedCall makes a call that the cursor counts as a crash until the call has ended (rule crash-mark). The call first
// waits until the member's other marked calls allow it to start (rule crash-probation).
// enterGate waits until the client's gate lets the call start.
func (m *marker) markedCall(ds []*delivery, plan redelivery.Plan, enterGate func() (leave func())) (*Call, error) {
	beforeWait := func() { m.freeSlot(ds[0]) }
	permit := m.probation.admit(m.life.reading, plan, beforeWait)
	if permit == nil {
		return &Call{}, ErrLeft
	}
	defer permit.end()

	leaveGate := func() {}
	defer func() { leaveGate() }() // only after the mark is removed
	// The invoker runs enterGateAndMark once the call has a slot, or never if the consumer stops first or a message cannot
	// be read.
	enterGateAndMark := func() error {
		leaveGate = enterGate()
		if m.life.stopped() {
			return ErrLeft
		}
		permit.start(ds[0].timeout)
		m.marks.mark(ds)
		return m.cursor.commit(nil) // writes the cursor, with the mark
	}
	call, err := m.invoker.call(ds, enterGateAndMark)

	if permit.started() { // enterGateAndMark has marked the messages
		m.marks.unmark(ds, plan)
		if plan.Alone() && m.life.failure() == nil {
			// Remove the stored mark before the next marked call starts. An error has already failed the consumer.
			_ = m.cursor.commit(nil)
		}
		m.cursor.commitSoon()
	}
	return call, err
}
