package sim

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	// tick is the unit of raft's clock.
	tick = heartbeatInterval / 2
	// timerSlack covers the simulator's rounding of timers.
	timerSlack = 10 * time.Microsecond
)

// tickOracle checks that skipping idle ticks changes nothing that raft does. Its times are on the member's clock, and
// since the member's last pause, because a pause loses ticks on purpose.
type tickOracle struct {
	resumedAt time.Duration // the member's, when the fields below were reset

	// The time less the replica's ticks stays within one tick. These are its extremes; zero before the first tick.
	earliest, latest time.Time

	// These describe the loop's last iteration.
	iterated  time.Time
	idleUntil time.Time // when a follower's next heartbeat is overdue
	reads     int       // how many the member had begun

	heartbeatReceived time.Time
	heartbeatSent     map[heartbeatTarget]time.Time
}

type heartbeatTarget struct{ term, to uint64 }

// ticksChecked returns the member's tick oracle and its time. The oracle forgets what was before a pause.
func (n *member) ticksChecked() (*tickOracle, time.Time) {
	o, now := &n.ticks, n.local(n.s.now)
	// That mutant pauses the loop. Its hunt is for the harm that follows.
	paused := o.resumedAt != n.resumedAt || n.s.now <= n.resumedAt || n.s.Mutant.is(LoopWaitsForDisk)
	if paused || o.heartbeatSent == nil {
		*o = tickOracle{resumedAt: n.resumedAt, heartbeatSent: make(map[heartbeatTarget]time.Time)}
	}
	return o, now
}

// checkTicks is called in each iteration of the loop, after its inputs and before its work.
func (n *member) checkTicks() {
	if n.rep == nil || n.rep.Ticks() == 0 || n.s.now <= n.resumedAt {
		return
	}
	o, now := n.ticksChecked()
	n.checkTickCount(o, now)
	if !o.iterated.IsZero() && now.Sub(o.iterated) > tick+timerSlack {
		n.s.counts.IdleTicks++
		n.checkIdle(o, now)
	}
	o.iterated = now
	o.reads = n.readsBegun
	o.idleUntil = time.Time{}
	if !o.heartbeatReceived.IsZero() {
		o.idleUntil = o.heartbeatReceived.Add(heartbeatInterval + tick)
	}
}

// checkTickCount requires that the replica has had each tick that is due, and no other.
func (n *member) checkTickCount(o *tickOracle, now time.Time) {
	origin := now.Add(-time.Duration(n.rep.Ticks()) * tick)
	if o.earliest.IsZero() || origin.Before(o.earliest) {
		o.earliest = origin
	}
	if origin.After(o.latest) {
		o.latest = origin
	}
	if spread := o.latest.Sub(o.earliest); spread > tick+timerSlack {
		n.s.violate("ticks", "the ticks of member %d differ from its clock by %v: %s", n.id, spread, n.describe())
	}
}

// checkIdle requires that a member whose loop has skipped a tick had no use for that tick.
func (n *member) checkIdle(o *tickOracle, now time.Time) {
	slept := now.Sub(o.iterated)
	switch {
	case n.lead == 0:
		n.s.violate("ticks", "member %d skips ticks for %v without a leader", n.id, slept)
	case n.readsEnded < o.reads:
		n.s.violate("ticks", "member %d skips ticks for %v during a read", n.id, slept)
	case n.writing.closed:
		n.s.violate("ticks", "member %d skips ticks for %v during a write", n.id, slept)
	case !n.leads() && !o.idleUntil.IsZero() && now.Sub(o.idleUntil) > timerSlack:
		n.s.violate("ticks", "member %d skips ticks although a heartbeat is overdue", n.id)
	}
}

// noteHeartbeats is called before the member's loop gets the messages.
func (n *member) noteHeartbeats(messages []*raftpb.Message) {
	for _, m := range messages {
		if m.GetType() == raftpb.MsgHeartbeat {
			o, now := n.ticksChecked()
			o.heartbeatReceived = now
		}
	}
}

// checkHeartbeat requires that a leader's heartbeats are on time.
func (n *member) checkHeartbeat(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgHeartbeat {
		return
	}
	o, now := n.ticksChecked()
	target := heartbeatTarget{m.GetTerm(), m.GetTo()}
	last, sent := o.heartbeatSent[target]
	if sent && now.Sub(last) > heartbeatInterval+timerSlack {
		n.s.violate("ticks", "member %d sends a heartbeat %v after the last one", n.id, now.Sub(last))
	}
	o.heartbeatSent[target] = now
}
