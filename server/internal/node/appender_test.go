package node

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// What gathers behind a slow sync is written in parts that the WAL takes.
func TestLargeAppendsAreSplit(t *testing.T) {
	config := wal.Config{Dir: t.TempDir(), Inline: true}
	log, err := wal.Create(config, wal.Base{})
	require.NoError(t, err)
	w := &replica.Append{HardState: &raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(3))}, Sync: true}
	for i := range uint64(3) {
		w.Entries = append(w.Entries, &raftpb.Entry{Index: new(i + 1), Term: new(uint64(1)), Data: make([]byte, batchBytesMax/2)})
	}
	a := idleNode(t, log).appender
	a.synced = func([]*replica.Append) {}
	require.NoError(t, a.append([]*replica.Append{w}))
	require.EqualValues(t, 2, log.Stats().Appends)
	require.NoError(t, log.Close())

	log, found, err := wal.Open(config)
	require.NoError(t, err)
	require.Len(t, found.Entries, 3)
	require.EqualValues(t, 3, found.HardState.GetCommit())
	require.NoError(t, log.Close())
}

// A member that is behind acknowledges as it writes, and needs no segment larger than those that are prepared.
func TestBacklogIsAcknowledgedInParts(t *testing.T) {
	log, err := wal.Create(wal.Config{Dir: t.TempDir(), Inline: true}, wal.Base{})
	require.NoError(t, err)
	data := make([]byte, wal.DefaultSegmentBytes/8)
	var backlog []*replica.Append
	for i := range uint64(10) {
		entry := &raftpb.Entry{Index: new(i + 1), Term: new(uint64(1)), Data: data}
		backlog = append(backlog, &replica.Append{Entries: []*raftpb.Entry{entry}, Sync: true})
	}
	var groups []int
	a := idleNode(t, log).appender
	a.synced = func(work []*replica.Append) {
		groups = append(groups, len(work))
		require.EqualValues(t, len(groups), log.Stats().Appends)
		require.EqualValues(t, len(groups), log.Stats().Syncs)
	}
	require.NoError(t, a.append(backlog))
	require.Equal(t, []int{3, 3, 3, 1}, groups)
	require.NoError(t, log.Close())
}

// An answer that tells others of a new term waits until the term is durable, even if
// it was written before, without a sync, and there is nothing else to write.
func TestAnswerWaitsForWhatWasWrittenBefore(t *testing.T) {
	for seed := range uint64(16) { // an unsynced sector survives half of the crashes
		files := disktest.NewMem(seed)
		config := wal.Config{FS: files, Dir: "wal", SegmentBytes: 1 << 16, Inline: true}
		log, err := wal.Create(config, wal.Base{})
		require.NoError(t, err)
		a := idleNode(t, log).appender
		a.synced = func([]*replica.Append) {}
		require.NoError(t, a.append([]*replica.Append{{HardState: &raftpb.HardState{Term: new(uint64(7))}}}))
		require.NoError(t, a.append([]*replica.Append{{Sync: true}}))

		files.Crash()
		_, found, err := wal.Open(config)
		require.NoError(t, err)
		require.EqualValues(t, 7, found.HardState.GetTerm())
	}
}
