package node

import (
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

// ticksPerHeartbeat makes raft's clock finer than a heartbeat: followers draw
// their election timeouts in ticks, and with few to draw from they collide.
const ticksPerHeartbeat = 2

// ticksMax bounds how many ticks one iteration makes up for, unless the timer was set for more. The other ticks of a
// stall (a suspended process) are dropped. Otherwise the member would campaign against a healthy leader, before it has
// read the messages that have arrived meanwhile.
const ticksMax = 2

// onTick does what depends on the time, and gives the replica the ticks that are due.
func (l *loop) onTick(r *replica.Replica) {
	l.advanceTransfers() // before raft gives up an attempt, so that proposals pass between two attempts
	l.checkDisk()
	now := l.cfg.Scheduler.Now()
	for range l.takeDueTicks(now) {
		r.Tick()
		l.flushTimer.cancel() // a tick flushes
		l.leadership.advance(l.tick)
	}
	l.prolongTransfers(now)
}

// takeDueTicks returns how many ticks the replica is to get now, and counts them as given.
func (l *loop) takeDueTicks(now time.Time) int {
	passed := now.Sub(l.lastTick)
	due := int(passed / l.tick)
	limit := max(ticksMax, l.idleTicks+1)
	l.idleTicks = 0
	if due > limit {
		l.cfg.Logger.Debug("the loop was stalled", "for", passed)
		l.lastTick = now
		return limit
	}
	l.lastTick = l.lastTick.Add(time.Duration(due) * l.tick)
	return due
}

// endIdleTicks gives the replica the ticks that the timer has skipped. It precedes the inputs of an iteration (invariant 7).
func (l *loop) endIdleTicks() {
	if l.idleTicks > 0 {
		l.tickTimer.cancel()
		l.onTick(l.r)
	}
}

// startTickTimer sets the timer to the next tick that is not idle, unless the timer runs or the node has not started.
// Wake-ups are most of what an idle member costs.
func (l *loop) startTickTimer() {
	if l.tickTimer.running || l.lastTick.IsZero() {
		return
	}
	if l.idle() {
		l.idleTicks = l.r.IdleTicks()
	}
	next := l.lastTick.Add(time.Duration(l.idleTicks+1) * l.tick)
	l.tickTimer.start(next.Sub(l.cfg.Scheduler.Now()))
}

// idle reports whether the loop needs no tick for a deadline, the disk watchdog, a finished apply or a leadership transfer.
func (l *loop) idle() bool {
	return l.waits.empty() && l.appending == 0 && l.applying == 0 && len(l.transfers) == 0
}
