package replica

import "go.etcd.io/raft/v3/raftpb"

// election keeps elections short where disks are slow or members are far apart. It affects liveness only: it delays raft's
// clock and drops pre-votes, both of which raft tolerates at any time.
type election struct {
	ledTerm   uint64 // the last term in which a leader was known
	skipped   int    // ticks withheld from raft since its last one
	yieldTerm uint64 // the last term in which this member yielded to another pre-candidate
	yieldEnd  uint64 // the tick at which that ends
}

// tickRaft reports whether raft's clock advances with this tick. It always does while there is a leader. Otherwise it
// stands still while this member's own vote is being synced, and runs at half the speed for each election that has failed.
// Failed pre-votes do not raise the term, so a member that was merely cut off campaigns at full speed.
func (r *Replica) tickRaft() bool {
	e, now := &r.election, r.look()
	if now.leader != 0 {
		e.ledTerm = now.term
		return true
	}
	if r.appends.out != r.appends.back {
		return false
	}
	slowdown := 1
	for term := e.ledTerm + 1; term < now.term && 2*slowdown <= r.cfg.ElectionBackoff; term++ {
		slowdown *= 2
	}
	if e.skipped++; e.skipped < slowdown {
		return false
	}
	e.skipped = 0
	return true
}

// notePreVotes breaks the tie between members that campaign within one network delay of each other, which would grant each
// other's pre-votes and then split the vote. A member that grants a pre-vote to a lower id gives up its own pre-votes for an
// election timeout. It does so once a term, because the other member may be unable to win.
func (r *Replica) notePreVotes(responses []*raftpb.Message, now view) {
	e := &r.election
	if now.leader != 0 || e.yieldTerm == now.term {
		return
	}
	for _, m := range responses {
		if grantsPreVote(m) && m.GetTo() < r.cfg.ID {
			e.yieldTerm, e.yieldEnd = now.term, r.ticks+uint64(r.cfg.ElectionTicks)
		}
	}
}

// yields reports whether m is a pre-vote that this member does not use.
func (r *Replica) yields(m *raftpb.Message) bool {
	return grantsPreVote(m) && r.ticks < r.election.yieldEnd && m.GetTerm() == r.election.yieldTerm+1
}

func grantsPreVote(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgPreVoteResp && !m.GetReject()
}

// campaignsIn reports whether this member is a candidate in the term.
func (r *Replica) campaignsIn(term uint64) bool {
	now := r.look()
	return now.role == Candidate && now.term == term
}

// SkipToTerm makes a leader step down into a later term and campaign at once, as the target of a transfer does. Raft lets
// any member's term rise at any time.
func (r *Replica) SkipToTerm(term uint64) {
	if now := r.look(); now.role != Leader || term <= now.term {
		return
	}
	timeout := &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(r.cfg.ID), To: new(r.cfg.ID), Term: &term}
	_ = r.node.Step(timeout) // raft refuses only local messages and responses
}
