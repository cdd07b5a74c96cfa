package replica

import "go.etcd.io/raft/v3/raftpb"

// heartbeats follows raft's clocks, which raft does not export, closely enough to tell which ticks are idle.
type heartbeats struct {
	ledTerm  uint64 // the term in which ledTicks were counted
	ledTicks int    // as the leader; raft sends heartbeats at each multiple of Config.HeartbeatTicks
	received uint64 // the tick of the last heartbeat that reset raft's election clock; other messages may have reset it since
}

// tick counts a tick that raft gets in the given state.
func (h *heartbeats) tick(now view) {
	if now.role == Leader {
		h.ledTicks = h.ticksLed(now.term) + 1
		h.ledTerm = now.term
	}
}

func (h *heartbeats) ticksLed(term uint64) int {
	if term != h.ledTerm {
		return 0
	}
	return h.ledTicks
}

// noteHeartbeat is called with each message that raft has taken. Raft ignores the heartbeat of an earlier term.
func (r *Replica) noteHeartbeat(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeat && m.GetTerm() == r.look().term {
		r.heartbeats.received = r.ticks
	}
}

// Ticks returns how often [Replica.Tick] was called.
func (r *Replica) Ticks() uint64 { return r.ticks }

// IdleTicks returns how many of the next ticks need not be on time, as of the last call of Work. The owner may give them
// together with the tick that follows them, but must give those that are due before any other input.
//
// A leader is idle until it sends its next heartbeat, and a follower until that heartbeat is overdue. A follower could be idle
// for longer, but its owner cannot tell idle ticks from a pause of the process, which must not count as silence of the leader.
func (r *Replica) IdleTicks() int {
	if r.view.leader == 0 || r.working() {
		return 0
	}
	interval := r.cfg.HeartbeatTicks
	if r.view.role == Leader {
		return interval - 1 - r.heartbeats.ticksLed(r.view.term)%interval
	}
	silence := int(r.ticks - r.heartbeats.received)
	return max(0, interval-silence)
}

// working reports whether anything is under way that a tick may repeat, flush or give up.
func (r *Replica) working() bool {
	proposing := r.waiting() > 0 || len(r.pending) > 0 || len(r.changes.waiting) > 0
	replicating := r.last != r.applied || r.lazy.appends > 0 || r.lazy.busy() || len(r.catchUps.active) > 0
	return proposing || replicating || r.reads.asking != nil || r.view.transferee != 0
}
