package checkpoint

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// mappingField returns one line of what the kernel says about the store's mapping.
func mappingField(t *testing.T, s *Store, label string) string {
	t.Helper()
	maps, err := os.ReadFile("/proc/self/smaps")
	require.NoError(t, err)
	_, mapping, _ := strings.Cut(string(maps), fmt.Sprintf("\n%x-", s.file.db.Info().Data))
	_, rest, _ := strings.Cut(mapping, label)
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// residentBytes returns how much of the store's mapping counts as the process's memory.
func residentBytes(t *testing.T, s *Store) int {
	t.Helper()
	var kib int
	_, err := fmt.Sscan(mappingField(t, s, "Rss:"), &kib)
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

func TestMappingHasReadAhead(t *testing.T) {
	const randomReads = "rr"
	flags := strings.Fields(mappingField(t, create(t, 1), "VmFlags:"))
	require.NotEmpty(t, flags)
	require.NotContains(t, flags, randomReads)
}

func TestLimitedAddressSpaceGetsTheLeastMapping(t *testing.T) {
	var before unix.Rlimit
	require.NoError(t, unix.Getrlimit(unix.RLIMIT_AS, &before))
	require.NoError(t, unix.Setrlimit(unix.RLIMIT_AS, &unix.Rlimit{Cur: min(before.Cur, 1<<60), Max: before.Max}))
	defer func() { require.NoError(t, unix.Setrlimit(unix.RLIMIT_AS, &before)) }()
	require.Equal(t, mapBytesMin, mapBytes(8<<30))
}
