package wal_test

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/disk/disktest"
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
