package checkpoint

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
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
	testrun.SkipBelow(t, testrun.Integration, "it writes a file of 24 MiB")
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

// requireReadAhead requires that a transaction finds no advice of random reads on any of its pages.
func requireReadAhead(t *testing.T, s *Store) {
	t.Helper()
	const randomReads = "rr"
	size, _ := s.Size()
	flags := strings.Fields(mappingField(t, s, "VmFlags:"))
	require.NotEmpty(t, flags)
	require.NotContains(t, flags, randomReads)
	var kib int64
	_, err := fmt.Sscan(mappingField(t, s, "Size:"), &kib)
	require.NoError(t, err)
	require.GreaterOrEqual(t, kib<<10, size, "the kernel splits a mapping where the advice ends")
}

func TestMappingHasReadAhead(t *testing.T) {
	requireReadAhead(t, create(t, 1))
}

func TestFileBeyondItsFirstMappingHasReadAhead(t *testing.T) {
	first := create(t, 1)
	size, _ := first.Size()
	require.NoError(t, first.Close())
	require.NoError(t, os.Truncate(first.path, size)) // bbolt has extended the file, and would map all of it
	small := options()
	small.InitialMmapSize = 256 << 10
	reopen := func(t *testing.T, o *bolt.Options) *Store {
		s, err := openWith(first.path, o, silent)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		return s
	}
	t.Run("growing", func(t *testing.T) {
		s := reopen(t, small)
		m := reload(t, s, 0)
		for i := range 64 {
			fill(t, s, m, fmt.Sprint(i, "/"), 1, pageBytes/2)
			requireReadAhead(t, s)
		}
	})
	t.Run("reopened", func(t *testing.T) { requireReadAhead(t, reopen(t, small)) })
	t.Run("read-only", func(t *testing.T) { requireReadAhead(t, reopen(t, &bolt.Options{ReadOnly: true})) })
}

// limitAddressSpace lets the process map so many further bytes until the test ends. The test must not be parallel.
func limitAddressSpace(t *testing.T, left uint64) {
	t.Helper()
	var before unix.Rlimit
	require.NoError(t, unix.Getrlimit(unix.RLIMIT_AS, &before))
	limit := unix.Rlimit{Cur: min(before.Cur, addressSpaceUsed()+left), Max: before.Max}
	require.NoError(t, unix.Setrlimit(unix.RLIMIT_AS, &limit))
	t.Cleanup(func() { require.NoError(t, unix.Setrlimit(unix.RLIMIT_AS, &before)) })
}

func TestLimitedAddressSpaceGetsTheLeastMapping(t *testing.T) {
	limitAddressSpace(t, 1<<60)
	require.Equal(t, mapBytesMin, mapBytes(8<<30))
}

func TestInstallFitsIntoALimitedAddressSpace(t *testing.T) {
	leader := create(t, 1)
	rewrite(t, leader, reload(t, leader, 0), 1)
	for left, want := range map[uint64]int64{3 << 30: 512 << 20, 7 << 30: 1 << 30, 23 << 30: 5 << 30} {
		t.Run(fmt.Sprint(left>>30, " GiB"), func(t *testing.T) {
			limitAddressSpace(t, left)
			s := create(t, 2)
			require.NoError(t, s.Install(receive(t, leader, s)))
			require.Equal(t, want, s.file.db.mapped)
		})
	}
}
