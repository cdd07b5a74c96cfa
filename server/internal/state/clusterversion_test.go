package state

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestClusterVersionOnlyRises(t *testing.T) {
	m := New(Config{})
	require.Equal(t, ClusterVersion1, m.ClusterVersion())
	fingerprint := m.fingerprint()
	for i, v := range []ClusterVersion{ClusterVersion2, ClusterVersion1} {
		data, err := Command{Kind: KindClusterVersion, Request: v}.Encode()
		require.NoError(t, err)
		c, err := DecodeCommand(data)
		require.NoError(t, err)
		require.NoError(t, m.Apply(uint64(i+1), 1, []Command{c})[0].Err)
		require.Equal(t, ClusterVersion2, m.ClusterVersion())
	}
	require.Equal(t, ClusterVersion2, m.TakeChanges().ClusterVersion)
	require.Equal(t, fingerprint, m.fingerprint(), "fingerprints are computed as by builds without a cluster version")
}

func TestUnknownClusterVersionIsRefusedByName(t *testing.T) {
	data, err := Command{Kind: KindClusterVersion, Request: LatestClusterVersion + 1}.Encode()
	require.NoError(t, err)
	_, err = DecodeCommand(data)
	require.ErrorContains(t, err, "upgrade this member")
}
