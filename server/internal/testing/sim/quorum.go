package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Which members are a quorum by what their disks hold, and the one way in which a healed cluster may lack one.

// configuration is the voters from an index on.
type configuration struct {
	index  uint64
	voters []*member
}

func (c configuration) count(is func(*member) bool) (count int) {
	for _, n := range c.voters {
		if is(n) {
			count++
		}
	}
	return count
}

func (c configuration) majority(is func(*member) bool) bool { return c.count(is) > len(c.voters)/2 }

// configure notes the members from an index on.
func (t *oracle) configure(index uint64, members []state.Member) {
	c := configuration{index: index}
	for _, m := range members {
		if !m.Learner {
			c.voters = append(c.voters, t.s.nodes[m.ID-1])
		}
	}
	t.members = members
	t.configurations = append(t.configurations, c)
}

// configurationAt returns the configuration after the entry at an index. It is empty for a member that has no log.
func (t *oracle) configurationAt(index uint64) configuration {
	for _, c := range slices.Backward(t.configurations) {
		if c.index <= index {
			return c
		}
	}
	return configuration{}
}

func (t *oracle) configuration() configuration { return t.configurations[len(t.configurations)-1] }

// electable reports whether the member could win an election among the voters that it has stored, if these support it.
func (n *member) electable(supports func(voter *member) bool) bool {
	c := n.s.oracle.configurationAt(n.storedCommit())
	return slices.Contains(c.voters, n) && c.majority(supports)
}

// mayVoteFor compares the stored logs.
func (n *member) mayVoteFor(candidate *member) bool {
	return !candidate.ledger.last.behind(n.ledger.last)
}

// canElect reports whether these members alone could elect a leader after a power cut.
func canElect(members []*member) bool {
	return slices.ContainsFunc(members, func(n *member) bool {
		return n.electable(func(v *member) bool { return slices.Contains(members, v) && v.mayVoteFor(n) })
	})
}

// checkMajorities requires, as a removal is acknowledged, that each majority of the remaining voters is a quorum. The
// stated limit exempts a bare majority of an odd number, if one of its members has not applied the removal.
func (s *sim) checkMajorities(removed *member) {
	c := s.oracle.configuration()
	if s.TrustClaims || c.index != removed.removedAt {
		return
	}
	for subset := range 1 << len(c.voters) {
		var some []*member
		var disks []string
		for i, v := range c.voters {
			if subset>>i&1 == 1 {
				some = append(some, v)
				disks = append(disks, fmt.Sprintf("member %d has %v", v.id, v.ledger.walState))
			}
		}
		bare := len(some) < len(c.voters) && 2*len(some) == len(c.voters)+1
		if bare && slices.ContainsFunc(some, func(v *member) bool { return v.everApplied < c.index }) {
			continue
		}
		if len(some) > len(c.voters)/2 && !canElect(some) {
			s.violate("durable", "the removal of member %d at %d is acknowledged, but a majority of the %d voters could elect no leader: %s",
				removed.id, c.index, len(c.voters), strings.Join(disks, "; "))
		}
	}
}

// stranded returns the member to force if the cluster has met the stated limit of removals, else nil. No member can be
// elected, and this one lacks only the vote of a member that has learned of its own removal and ended. That removal was
// not acknowledged, and neither this member nor a majority has ever applied it.
func (s *sim) stranded() *member {
	survivors := s.members()
	if canElect(survivors) {
		return nil
	}
	for _, n := range survivors {
		endedEarly := func(v *member) bool {
			return v.gone && v.removedAt > n.everApplied && !v.removalAcked && !v.removalSpread()
		}
		if n.electable(func(v *member) bool { return v.up && v.mayVoteFor(n) || endedEarly(v) }) {
			return n
		}
	}
	return nil
}

// forceAlone is force-new-cluster on the survivor, while the others are stopped for good. The history goes on, so the
// oracles check that it loses nothing.
func (s *sim) forceAlone(n *member) {
	for _, other := range s.current() {
		other.kill()
		other.ending = other != n
		other.gone = other != n
	}
	rec := n.replayWith(n.applyObserved)
	reset := n.resetMembers(rec, n.applyObserved)
	maps.DeleteFunc(s.oracle.leaders, func(term, _ uint64) bool { return term > reset.term })
	n.restart()
}
