package group

import (
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

func (r *runner) crashPolicy() redelivery.CrashPolicy {
	return redelivery.CrashPolicy{MaxCrashes: r.MaxCrashes}
}

// plan returns how to call a message. The caller holds mu, or handles the message.
func (c *consumer) plan(d *delivery) redelivery.Plan {
	return c.member.crashPolicy().Plan(d.crashes, d.suspicion)
}

// awaitCrashes waits until a message's crashes allow a call (C3, C4). It returns an error that buries the message if they
// are too many, and ErrLeft if the consumer stops.
func (c *consumer) awaitCrashes(d *delivery) error {
	policy := c.member.crashPolicy()
	c.clearRejoined(d)
	if wait := policy.RejoinWait(d.crashes); wait > 0 {
		if !c.sleep(d, wait) {
			return ErrLeft
		}
		c.clearRejoined(d)
	}
	if policy.Buries(d.crashes) {
		return attempt.Discard(store.ErrCrashed)
	}
	if c.plan(d).Delayed {
		return c.awaitSurvival(d)
	}
	return nil
}

// awaitSurvival delays a last call. It returns ErrLeft if the consumer stops.
func (c *consumer) awaitSurvival(d *delivery) error {
	wait := redelivery.SurvivalTime(c.started.Sub(time.UnixMilli(d.published)))
	c.member.log.Warn("message was running in several crashes; it waits, and then runs while other handlers pause",
		"offset", d.offset, "crashes", d.crashes.Count, "wait", wait.Round(time.Second))
	for time.Since(c.started) < wait {
		c.clearRejoined(d)
		if !c.plan(d).Delayed {
			break
		}
		if !c.sleep(d, memberTick) {
			return ErrLeft
		}
	}
	return nil
}

// clearRejoined removes a message's crashes whose members have joined again.
func (c *consumer) clearRejoined(d *delivery) {
	if len(d.crashes.Runs) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	d.crashes = d.crashes.WithoutRejoined(c.member.peers())
}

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
		notify(c.dirty)
	}
	return call, err
}

func (c *consumer) mark(ds []*delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range ds {
		d.marked = true
	}
}

func (c *consumer) unmark(ds []*delivery, plan redelivery.Plan) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range ds {
		d.marked = false
		d.suspicion = plan.SuspicionAfter()
	}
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
