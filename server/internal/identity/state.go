package identity

import (
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// BootIndex and BootTerm are where every new cluster's log begins.
const (
	BootIndex = 1
	BootTerm  = 1
)

// State is how far a data directory has come. The package comment has the table.
type State int

// The states, in their order.
const (
	Empty State = iota
	Provisional
	Member
)

// Stored is what a member's directory holds at a start. The zero value is an Empty one.
type Stored struct {
	State State
	// Founder says that the seed is a founder's, restored or not, and not a joiner's.
	Founder bool
	// HasKeys is as in View.
	HasKeys bool
	// HasPeers says that the directory lists other members.
	HasPeers bool
	// Lost says that a peer has told the member that it has lost data.
	Lost bool
	// Forced says that this start was asked to force a new cluster.
	Forced bool
}

// Inspect returns what a directory with this log and checkpoint holds. A member that has heard of any term but the first
// counts as one that has voted, since a new term erases the vote from its log.
func Inspect(log replica.Recovered, m *state.Machine, lost bool) Stored {
	s := Stored{State: Member, Founder: log.Snapshot.Index == BootIndex, HasKeys: HasKeys(m), HasPeers: len(m.Members()) > 1, Lost: lost}
	hasEntry := log.Snapshot.Index > BootIndex || len(log.Entries) > 0
	hasVote := log.HardState.GetTerm() > BootTerm || log.HardState.GetVote() != 0
	if !hasEntry && !hasVote {
		s.State = Provisional
	}
	return s
}

// HasKeys reports whether a store has been written to: it has, or has had, a key, a lease, a user or a role.
func HasKeys(m *state.Machine) bool {
	return m.Revision() > 1 || m.LeaseCount() > 0 || m.Auth().UserCount() > 0 || len(m.Auth().Roles()) > 0
}

// Disposable reports whether nothing is lost with the directory: it has no vote, entry or key.
func (s Stored) Disposable() bool { return s.State == Provisional && !s.HasKeys }

// Restored reports whether the directory holds a snapshot and has never run.
func (s Stored) Restored() bool { return s.State == Provisional && s.HasKeys }

// Undecided reports whether the member must stay out of raft until Decide admits it. A joiner's seed is already the
// result of a decision.
func (s Stored) Undecided() bool { return s.State == Provisional && s.Founder }

// FallsBack reports whether a start discards the directory. A member whose settings list no peer would then found a
// cluster of one, so it keeps a seed that knows better.
func (s Stored) FallsBack(listsPeers bool) bool {
	return s.Disposable() && (listsPeers || !s.HasPeers && !s.Lost)
}
