package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

// A follower that does not take over is passed over for the next one.
func TestTransferTriesEachSuccessor(t *testing.T) {
	tr := &transfer{attempts: map[uint64]int{}}
	peers := []replica.Peer{
		{ID: 1, Match: 8, RecentActive: true}, {ID: 2, Match: 9, RecentActive: true},
		{ID: 3, Match: 9, RecentActive: true, Learner: true}, {ID: 4, Match: 9}, {ID: 5, Match: 9, RecentActive: true},
	}
	for _, want := range []uint64{2, 1, 2} {
		require.Equal(t, want, tr.successor(peers, []uint64{1, 2, 4}))
		tr.attempts[want]++
	}
}
