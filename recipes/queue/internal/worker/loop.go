package worker

import (
	"context"
	"runtime"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
)

const (
	// yieldsMax limits how often the loop lets handlers run before it writes.
	yieldsMax = 64
	// alarmMax limits the time for which the loop sets its alarm.
	alarmMax = time.Hour
)

// eventLoop is a member's loop. After each event, such as a response, a changed key or the end of a job, it asks the
// scheduler for a plan and has the parts carry the plan out.
type eventLoop struct {
	scheduler *scheduler.Scheduler
	life      *lifetime
	mailbox   *mailbox
	phases    *phases
	runner    *runner
	sender    *sender
	feeds     *shardFeeds
	upkeep    *upkeep
	recorder  *recorder
	// gate is shared with the client's topic consumers. They pause all handlers to find out which message crashes the process.
	gate *attempt.Gate
	// room returns what the store had room for when that was last measured.
	room func() scheduler.Room

	alarm      *time.Timer     // fires when the scheduler wants its next step
	gateOpened <-chan struct{} // closed when the gate's pause ends; nil if there is no pause
}

// run returns nil when the member has drained, or the cause when the member is aborted.
func (l *eventLoop) run() error {
	upkeepTicker := time.NewTicker(upkeepInterval)
	defer upkeepTicker.Stop()
	l.alarm = time.NewTimer(alarmMax)
	defer l.alarm.Stop()

	l.sender.start()
	for !l.life.aborted() {
		l.step()
		l.write()
		if l.drained() {
			return nil
		}
		l.wait(upkeepTicker.C)
	}
	return context.Cause(l.life.requests)
}

// step carries out one plan of the scheduler.
func (l *eventLoop) step() {
	// The phase comes first, so that no job starts after a stop was requested.
	l.phases.advance()
	if l.phases.phase() != working {
		l.scheduler.Drain()
	}
	l.mailbox.checkWaiters()
	if l.life.aborted() {
		return
	}

	capacity := l.runner.capacity()
	l.gateOpened = l.gate.Paused()
	if l.gateOpened != nil {
		capacity.Free = 0 // a job would only wait at the gate, while it holds its claim and a permit of the rate limit
	}
	l.scheduler.SetRoom(l.room())
	plan := l.scheduler.Step(time.Now().UnixMilli(), capacity)

	l.runner.apply(&plan)
	l.recorder.countMoved(plan.Moved)
	l.sender.submit(plan.Requests)
	for _, shard := range l.scheduler.Shards() {
		l.feeds.update(shard)
	}
	if plan.Wake > 0 {
		ms := min(plan.Wake, alarmMax.Milliseconds())
		l.alarm.Reset(time.Duration(ms) * time.Millisecond)
	}
}

// write sends the writes that the steps have collected. It first yields to the handlers for as long as that causes
// events, so that the completions of short jobs share one transaction.
func (l *eventLoop) write() {
	if !l.sender.hasWrites() {
		return
	}
	for range yieldsMax {
		runtime.Gosched()
		events := l.mailbox.runQueued()
		if events == 0 {
			break
		}
		l.step()
	}
	l.sender.submit(l.scheduler.Piggyback()) // completions that have waited for a transaction to share
	l.sender.flush()
}

// drained reports whether the member is to end and has no work left.
func (l *eventLoop) drained() bool {
	if l.phases.phase() == working {
		return false
	}
	return l.runner.running() == 0 && l.sender.idle() && l.scheduler.Finished()
}

// wait blocks until there is a reason for another step.
func (l *eventLoop) wait(upkeepDue <-chan time.Time) {
	select {
	case event := <-l.mailbox.events:
		event()
		l.mailbox.runQueued()
	case <-upkeepDue:
		l.upkeep.run(time.Now())
	case <-l.phases.drainTimedOut:
		if l.life.handlers.Err() == nil {
			l.recorder.reportDrainTimeout(l.runner.running())
		}
		l.life.interruptHandlers()
	case <-l.phases.endDrain:
		l.phases.drainEnded()
		l.life.interruptHandlers()

	// The remaining cases only end the wait.
	case <-l.alarm.C:
	case <-l.mailbox.wake:
	case <-l.gateOpened:
	case <-l.phases.stop:
	case <-l.phases.enough:
	case <-l.life.requests.Done():
	}
}
