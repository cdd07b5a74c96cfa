package identity

import (
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Poll is the result of asking all peers for their views.
type Poll struct {
	// Views has at most one view of each member.
	Views []View
	// Loading has an error for each peer that accepted the connection and gave no view, as a member does while it loads
	// its data.
	Loading []error
	// Untrusted has an error for each peer that runs, and with which the TLS handshake has failed over a certificate.
	Untrusted []error
}

// Add adds a view, unless its member has responded before.
func (p *Poll) Add(v View) {
	if !slices.ContainsFunc(p.Views, func(w View) bool { return w.ClusterID == v.ClusterID && w.MemberID == v.MemberID }) {
		p.Views = append(p.Views, v)
	}
}

func quorum(voters int) int { return voters/2 + 1 }

// NothingToForce reports whether a member has no data from which a cluster could be forced. As in etcd, it then starts as
// if it had not been asked to, and so cannot replace a cluster that has data.
func NothingToForce(self Self) bool { return !self.hasSeen(self.MemberID) && !self.HasKeys }

// MayForce returns an error that wraps ErrClusterAlive if the member's cluster, or one that has replaced it, has a leader,
// or would have a quorum with this member. An untrusted peer counts as a voter of that cluster.
func MayForce(self Self, p Poll) error {
	self.Checked = true // a member that has lost data may still be the last copy
	voters := slices.DeleteFunc(slices.Clone(self.Members), func(m state.Member) bool { return m.Learner })
	isVoter := func(id uint64) bool {
		return slices.ContainsFunc(voters, func(m state.Member) bool { return m.ID == id })
	}
	responding := len(p.Untrusted)
	for _, v := range p.Views {
		verdict, _ := Judge(self, v)
		switch {
		case verdict == Foreign, v.Blank():
		case v.HasLeader:
			return fmt.Errorf("%w: member %x has a leader", ErrClusterAlive, v.MemberID)
		case isVoter(v.MemberID):
			responding++
		}
	}
	if responding > 0 && isVoter(self.MemberID) {
		responding++
	}
	if responding < quorum(len(voters)) {
		return nil
	}
	err := fmt.Errorf("%w: with this one, %d of its %d voting members run", ErrClusterAlive, min(responding, len(voters)), len(voters))
	if len(p.Untrusted) > 0 {
		return fmt.Errorf("%w; check the peer certificates: %w", err, p.Untrusted[0])
	}
	return err
}
