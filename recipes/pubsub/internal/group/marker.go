package group

import (
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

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
