package sim

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// The oracle "durable": what a member sends and applies, against its ledger.

// claim is what the receiver of a message takes to be on the sender's disk. A zero field claims nothing.
type claim struct {
	term, vote uint64
	last       position // the log is at least this up to date
	entry      position // the log has this entry
}

// offer names an index of the log of a term's leader.
type offer struct{ leaderTerm, index uint64 }

// noteOffer remembers the term of the entry at which an append ends, because its acknowledgement has only the index.
func (n *member) noteOffer(m *raftpb.Message) {
	if entries := m.GetEntries(); m.GetType() == raftpb.MsgApp && len(entries) > 0 {
		last := entries[len(entries)-1]
		n.offers[offer{m.GetTerm(), last.GetIndex()}] = last.GetTerm()
	}
}

// claimOf returns what a message of this member claims. Pre-votes and requests bind no member, and the response to a
// heartbeat says only that no later vote was given. A leader may send entries before it has stored them.
func (n *member) claimOf(m *raftpb.Message) claim {
	c := claim{term: m.GetTerm()}
	switch m.GetType() {
	case raftpb.MsgVote:
		c.vote = n.id
		c.last = position{m.GetIndex(), m.GetLogTerm()}
	case raftpb.MsgVoteResp:
		if !m.GetReject() {
			c.vote = m.GetTo()
		}
	case raftpb.MsgAppResp:
		if !m.GetReject() {
			c.entry = position{m.GetIndex(), n.offers[offer{m.GetTerm(), m.GetIndex()}]}
		}
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow, raftpb.MsgReadIndexResp:
		c.vote = n.id
	default:
		return claim{}
	}
	return c
}

// backs reports whether the member's disk supports a claim. A later term does: the member never acts in the earlier one
// again, and the later leader may have replaced its entries in the same write.
func (n *member) backs(c claim) bool {
	l := &n.ledger
	if term := max(l.term, l.last.term); term != c.term {
		return term > c.term
	}
	return (c.vote == 0 || c.vote == l.vote) && !l.last.behind(c.last) && n.keeps(c.entry)
}

// checkMessage checks a message as it leaves.
func (n *member) checkMessage(m *raftpb.Message) {
	c := n.claimOf(m)
	if n.s.TrustClaims || c == (claim{}) {
		return
	}
	n.s.counts.Claims++
	if !n.backs(c) {
		n.s.violate("durable", "member %d sends %s to %d, which claims %+v; its disk has %v", n.id, m.GetType(), m.GetTo(), c, n.ledger.walState)
	}
}

// checkApply checks an entry before it is applied.
func (n *member) checkApply(e *replica.Entry, commands []state.Command) {
	s, p := n.s, position{e.Index, e.Term}
	switch {
	case s.TrustClaims:
	case !n.keeps(p):
		s.violate("durable", "member %d applies entry %d of term %d; its disk has %v", n.id, e.Index, e.Term, n.ledger.walState)
	case n.storedCommit() < e.Index && slices.ContainsFunc(commands, outlivesRestart):
		s.violate("durable", "member %d applies entry %d, whose commit a restart must not forget; its disk has %v", n.id, e.Index, n.ledger.walState)
	case s.operator == nil && e.Index > s.oracle.index() && !s.quorumKeeps(p):
		s.violate("durable", "member %d applies entry %d of term %d, which no quorum has on its disks", n.id, e.Index, e.Term)
	}
}

// outlivesRestart reports whether a member that has applied the command must apply it again without a leader.
func outlivesRestart(c state.Command) bool {
	switch c.Kind {
	case state.KindPut, state.KindDeleteRange, state.KindTxn, state.KindLeaseGrant, state.KindLeaseRevoke, state.KindExpireLeases:
		return false
	default:
		return true
	}
}

// quorumKeeps reports whether a majority has stored the next entry to be applied. The leader that committed it may not
// have applied the last membership change.
func (s *sim) quorumKeeps(p position) bool {
	all := s.oracle.configurations
	return slices.ContainsFunc(all[max(len(all)-2, 0):], func(c configuration) bool {
		return c.majority(func(n *member) bool { return n.keeps(p) })
	})
}
