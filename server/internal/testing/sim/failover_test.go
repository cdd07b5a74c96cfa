package sim

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// An election takes two syncs. The member whose turn to campaign comes during them does not start another.
func TestFailoverTakesOneTermOnSlowDisks(t *testing.T) {
	for sync := ms(8); sync <= ms(24); sync += ms(2) {
		scenario(t, func(s *sim, leader, follower *member) {
			s.Sync = sync
			term := leader.term
			leader.kill()
			s.runUntil(s.now + 5*electionTimeout)
			require.NotNil(t, s.leader())
			require.Equal(t, term+1, follower.term, "with syncs of %s", sync)
		})
	}
}
