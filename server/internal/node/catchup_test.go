package node

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// Guarantee of server: Slow transfers.
func TestWALIsKeptForAFollowerWithinALimit(t *testing.T) {
	const segmentBytes, last = 32 << 10, 12
	log, err := wal.Create(wal.Config{Dir: t.TempDir(), SegmentBytes: segmentBytes, Inline: true}, wal.Base{})
	require.NoError(t, err)
	defer log.Close()
	for index := range uint64(last) { // one in each segment
		entry := &raftpb.Entry{Index: new(index + 1), Term: new(uint64(1)), Data: make([]byte, segmentBytes/2)}
		require.NoError(t, log.Append(wal.Batch{Entries: []*raftpb.Entry{entry}}, false))
	}
	for _, step := range []struct {
		name         string
		needed, base uint64
		maxSegments  int64
	}{
		{name: "needed", needed: 2, maxSegments: last, base: 2},
		{name: "above the limit", needed: 2, maxSegments: 6, base: 5},
		{name: "not needed", needed: math.MaxUint64, maxSegments: 6, base: 8},
	} {
		release := walRelease{checkpoint: last, needed: step.needed, minBytes: 3 * segmentBytes, maxBytes: step.maxSegments * segmentBytes}
		require.NoError(t, release.apply(log))
		_, _, err := log.Read(step.base, last, 1)
		require.NoError(t, err, step.name)
		_, _, err = log.Read(step.base-1, last, 1)
		require.ErrorIs(t, err, wal.ErrNotHeld, step.name)
	}
}
