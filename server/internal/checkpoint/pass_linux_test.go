package checkpoint

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// residentBytes returns how much of the store's mapping counts as the process's memory.
func residentBytes(t *testing.T, s *Store) int {
	t.Helper()
	maps, err := os.ReadFile("/proc/self/smaps")
	require.NoError(t, err)
	_, mapping, _ := strings.Cut(string(maps), fmt.Sprintf("\n%x-", s.file.db.Info().Data))
	_, rss, _ := strings.Cut(mapping, "Rss:")
	var kib int
	_, err = fmt.Sscan(rss, &kib)
	require.NoError(t, err)
	return kib << 10
}

func TestPassesDoNotKeepTheFileResident(t *testing.T) {
	const size = 24 << 20
	s := create(t, 1)
	fill(t, s, reload(t, s, 0), "k", size/4096, 4096)
	require.NoError(t, s.Close())
	s = open(t, s.path)
	reload(t, s, 0)
	require.Less(t, residentBytes(t, s), size/2)
	_, err := s.Hash(t.Context())
	require.NoError(t, err)
	require.Less(t, residentBytes(t, s), size/2)
}
