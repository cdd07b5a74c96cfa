package worker

import (
	"context"
	"runtime"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
)

// loop runs the member until it has drained or was aborted.
func (m *member) loop(ctx context.Context) error {
	m.fleet.start()
	m.sender.start()
	upkeep, alarm := time.NewTicker(upkeepInterval), time.NewTimer(time.Hour)
	defer upkeep.Stop()
	defer alarm.Stop()
	defer m.reportExpired()
	defer m.end()
	stop, enough := ctx.Done(), m.conf.Enough
	var drainTimeout <-chan time.Time
	var endDrain <-chan struct{}
	step := func() {
		// These come first, so that nothing starts afterwards, whatever else has happened.
		select {
		case <-stop:
			stop, drainTimeout, m.stopping = nil, time.After(m.conf.DrainTimeout), true
			endDrain = m.conf.EndDrain
			m.drain()
		case <-enough:
			enough = nil
			m.drain()
		default:
		}
		m.step(alarm)
	}
	for m.life.requests.Err() == nil {
		step()
		for n := 0; n < yieldsMax && m.sender.hasWrites() && m.yield(); n++ {
			step()
		}
		if m.sender.hasWrites() {
			m.sender.submit(m.scheduler.Piggyback())
			m.sender.flush()
		}
		if m.draining && m.running == 0 && m.sender.idle() && m.scheduler.Finished() {
			return nil
		}
		select {
		case f := <-m.mailbox.events:
			f()
			m.mailbox.runQueued()
		case <-upkeep.C:
			m.upkeep()
		case <-drainTimeout:
			m.reportDrainTimeout()
			m.life.interruptHandlers()
		case <-endDrain:
			endDrain = nil
			m.life.interruptHandlers()
		case <-alarm.C:
		case <-m.wake:
		case <-m.resumed:
		case <-stop:
		case <-enough:
		case <-m.life.requests.Done():
		}
	}
	return context.Cause(m.life.requests)
}

func (m *member) drain() {
	m.draining = true
	m.scheduler.Drain()
}

// step does what the scheduler decides, and sets the alarm for the next step.
func (m *member) step(alarm *time.Timer) {
	if m.mailbox.checkWaiters(); m.life.requests.Err() != nil {
		return
	}
	slots := scheduler.Slots{Free: m.slots.free(), Running: m.running, Exhausted: m.slots.allHang()}
	if m.conf.Pull {
		slots.Free = min(slots.Free, int(m.wanted.Load()))
	}
	m.resumed = m.gate.Paused()
	if m.resumed != nil { // a job would wait at the gate with its claim and a permit of the rates
		slots.Free = 0
	}
	m.scheduler.SetRoom(m.memory.lastRoom())
	plan := m.scheduler.Step(time.Now().UnixMilli(), slots)
	for _, claim := range plan.Ended {
		m.close(claim, nil)
	}
	for _, claim := range plan.Lost {
		m.close(claim, ErrClaimLost)
	}
	for _, claim := range plan.Start {
		m.start(claim)
	}
	for _, claim := range plan.Restart {
		if j := m.jobs[claim]; j != nil {
			j.admitted = true
		}
	}
	for _, claim := range plan.Bury {
		m.bury(claim)
	}
	for _, claim := range plan.Expire {
		m.expire(claim)
	}
	if len(plan.Restart)+len(plan.Bury)+len(plan.Expire) > 0 {
		m.wake.Notify() // the next step continues with those
	}
	m.conf.Store.Tally.Move(plan.Moved)
	m.sender.submit(plan.Requests)
	for _, shard := range m.scheduler.Shards() {
		m.feeds.update(shard)
	}
	if plan.Wake > 0 {
		alarm.Reset(time.Duration(min(plan.Wake, time.Hour.Milliseconds())) * time.Millisecond)
	}
}

// yield lets handlers run before a write, so that the completions of short jobs share its transaction. It reports
// whether that has caused events.
func (m *member) yield() bool {
	runtime.Gosched()
	return m.mailbox.runQueued() > 0
}
