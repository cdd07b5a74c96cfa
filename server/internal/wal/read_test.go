package wal_test

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// Read returns the entries that count, across segments and replaced tails, and ReleaseBeyond keeps enough for it.
func TestReadFindsTheEntriesThatCount(t *testing.T) {
	const keep = 64 << 10
	rng := rand.New(rand.NewPCG(1, 1))
	log, err := wal.Create(config(disktest.NewMem(1), 8<<10), wal.Base{})
	require.NoError(t, err)
	want := []*raftpb.Entry{entry(0, 0, nil)}
	for term, batch := uint64(1), 0; batch < 400; batch++ {
		if rng.IntN(5) == 0 {
			term++
			want = want[:max(1, len(want)-rng.IntN(8))]
		}
		first := len(want)
		for range 1 + rng.IntN(4) {
			want = append(want, entry(uint64(len(want)), term, bytes.Repeat([]byte{byte(batch)}, 1+rng.IntN(300))))
		}
		require.NoError(t, log.Append(wal.Batch{Entries: want[first:]}, true))
	}
	last := uint64(len(want) - 1)
	for after := range last {
		term, got, err := log.Read(after, last, 1000)
		require.NoError(t, err)
		require.Equal(t, want[after].GetTerm(), term)
		require.NotEmpty(t, got)
		require.Less(t, len(got), 60)
		for i, e := range got {
			w := want[int(after)+1+i]
			require.Equal(t, [2]uint64{w.GetIndex(), w.GetTerm()}, [2]uint64{e.GetIndex(), e.GetTerm()})
			require.Equal(t, w.GetData(), e.GetData())
		}
	}

	require.NoError(t, log.ReleaseBeyond(last, keep))
	require.Equal(t, keep/(8<<10)+1, log.Stats().Segments)
	_, _, err = log.Read(1, last, keep)
	require.ErrorIs(t, err, wal.ErrNotHeld)
	_, got, err := log.Read(last-50, last-1, keep)
	require.NoError(t, err)
	require.Len(t, got, 49)
}

// Open returns only the entries above the checkpoint, wherever in a batch or segment that is, and Read finds all.
func TestOpenLeavesOutWhatIsCheckpointed(t *testing.T) {
	const base, last = 2, 62
	c := config(disktest.NewMem(1), 4<<10)
	log := mustCreate(t, c, wal.Base{Index: base, Term: base / 10})
	data := func(index uint64) []byte { return bytes.Repeat([]byte{byte(index)}, 200) }
	for i := uint64(base + 1); i <= last; i += 3 {
		batch := []*raftpb.Entry{entry(i, i/10, data(i)), entry(i+1, (i+1)/10, data(i+1)), entry(i+2, (i+2)/10, data(i+2))}
		require.NoError(t, log.Append(wal.Batch{Entries: batch}, true))
	}
	require.NoError(t, log.Close())
	for c.Checkpointed = range uint64(last + 3) {
		log, rec := mustOpen(t, c)
		after := min(max(c.Checkpointed, base), last)
		require.Equal(t, wal.Base{Index: after, Term: after / 10}, rec.Base)
		require.Len(t, rec.Entries, int(last-after))
		for i, e := range rec.Entries {
			require.Equal(t, data(after+1+uint64(i)), e.GetData())
		}
		_, all, err := log.Read(base, last, 1<<20)
		require.NoError(t, err)
		require.Len(t, all, last-base)
		require.NoError(t, log.Close())
	}
}

// A member keeps far more WAL for its followers than it needs itself, and a start must not copy that into memory.
func TestOpenDoesNotCopyWhatIsCheckpointed(t *testing.T) {
	const entries, entryBytes = 512, 16 << 10
	c := config(disktest.NewMem(1), 256<<10)
	log := mustCreate(t, c, wal.Base{})
	appendRun(t, log, 1, entries, 1, entryBytes)
	require.NoError(t, log.Close())
	c.Checkpointed = entries
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	log, _ = mustOpen(t, c)
	runtime.ReadMemStats(&after)
	require.NoError(t, log.Close())
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(entries*entryBytes/4))
}
