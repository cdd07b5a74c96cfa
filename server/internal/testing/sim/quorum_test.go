package sim

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// strand has the leader of two voters remove itself and end, while the survivor does not get to store the commit.
func strand(t *testing.T, s *sim) (removed, survivor *member) {
	removed, survivor = elect(t, s)
	s.put(removed, "k", s.value(), func(outcome, int64) {})
	require.True(t, s.await(requestTimeout, func() bool { return s.counts.Acked == 1 }))
	last := survivor.ledger.last
	survivor.distance = heartbeatInterval / 2
	removed.removeMember(removed)
	require.True(t, s.await(requestTimeout, func() bool { return survivor.ledger.last != last }))
	survivor.powerCut()
	require.True(t, s.await(requestTimeout, func() bool { return removed.gone }))
	s.heal()
	return removed, survivor
}

func TestStrandedSurvivorIsForced(t *testing.T) {
	require.Nil(t, scripted(t, 2, func(s *sim) {
		_, survivor := strand(t, s)
		s.checkLiveness()
		require.Equal(t, 1, s.counts.Reached[Stranded])
		require.NotNil(t, survivor.mach.View().Get("k"))
	}))
}

func TestNoOtherLostQuorumIsExcused(t *testing.T) {
	for name, alter := range map[string]func(removed, survivor *member){
		"the removal was acknowledged": func(removed, _ *member) { removed.removalAcked = true },
		"the survivor had applied it":  func(removed, survivor *member) { survivor.everApplied = removed.removedAt },
		"the member was not removed":   func(removed, _ *member) { removed.removedAt = 0 },
	} {
		t.Run(name, func(t *testing.T) {
			requireViolation(t, "liveness", scripted(t, 2, func(s *sim) {
				alter(strand(t, s))
				s.checkLiveness()
			}))
		})
	}
}

func TestRemovalIsNotAcknowledgedWithoutAQuorum(t *testing.T) {
	requireViolation(t, "durable", scripted(t, 2, func(s *sim) {
		removed, _ := strand(t, s)
		s.checkMajorities(removed)
	}))
}
