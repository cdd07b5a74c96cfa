package datadir

import (
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// A wrong index would stop a healthy peer, so a file that is not intact counts as empty.
func TestCorruptPeerIndexesAreIgnored(t *testing.T) {
	d := &Dir{layout: layout{root: t.TempDir()}}
	require.NoError(t, os.Mkdir(d.layout.member(), 0o700))
	require.Equal(t, map[uint64]uint64{}, d.PeerIndexes())
	want := map[uint64]uint64{1 << 63: 100, 2: 1<<53 + 1}
	require.NoError(t, d.SavePeerIndexes(want))
	require.Equal(t, want, d.PeerIndexes())
	good, err := os.ReadFile(d.layout.peerIndexes())
	require.NoError(t, err)
	for i := range good {
		flipped := slices.Clone(good)
		flipped[i] ^= 1
		for _, b := range [][]byte{flipped, good[:i]} {
			require.NoError(t, os.WriteFile(d.layout.peerIndexes(), b, 0o600))
			require.Equal(t, map[uint64]uint64{}, d.PeerIndexes())
		}
	}
}
