//go:build unix

package checkpoint

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMappingFollowsTheQuota(t *testing.T) {
	leader := create(t, 1)
	rewrite(t, leader, reload(t, leader, 0), 1)
	for quota, want := range map[int64]int64{1 << 20: mapBytesMin, 8 << 30: 64 << 30, math.MaxInt64: mapBytesMax, -1: mapBytesMax} {
		first := create(t, 2)
		require.NoError(t, first.Close())
		s, err := OpenForQuota(first.path, quota, silent)
		require.NoError(t, err)
		if _, limited := addressSpaceLeft(); limited {
			want = min(s.file.db.mapped, mapBytesMin)
		}
		require.Equal(t, want, s.file.db.mapped)
		require.NoError(t, s.Install(receive(t, leader, s)))
		require.Equal(t, want, s.file.db.mapped)
		require.NoError(t, s.Close())
	}
}
