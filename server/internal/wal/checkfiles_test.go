package wal

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// interruptedFS calls beforeList, if it is set, once before it lists a directory.
type interruptedFS struct {
	disk.FS
	beforeList func()
}

func (f *interruptedFS) List(dir string) ([]string, error) {
	if interrupt := f.beforeList; interrupt != nil {
		f.beforeList = nil
		interrupt()
	}
	return f.FS.List(dir)
}

// growingLog is a log on the real file system.
type growingLog struct {
	*Log
	t     *testing.T
	files *interruptedFS
	last  uint64
}

func newGrowingLog(t *testing.T) *growingLog {
	files := &interruptedFS{FS: disk.OS()}
	l, err := Create(Config{FS: files, Dir: t.TempDir(), SegmentBytes: minSegmentBytes, Inline: true}, Base{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return &growingLog{Log: l, t: t, files: files}
}

// addSegments appends n entries, each of which needs a new segment.
func (l *growingLog) addSegments(n int) {
	for range n {
		l.last++
		entry := &raftpb.Entry{Index: new(l.last), Term: new(uint64(1)), Data: make([]byte, minSegmentBytes)}
		require.NoError(l.t, l.Append(Batch{Entries: []*raftpb.Entry{entry}}, false))
	}
}

// Guarantee of server: Deleted files.
func TestOwnChangesAreNoLossOfFiles(t *testing.T) {
	t.Parallel()
	l := newGrowingLog(t)
	l.addSegments(2)
	l.files.beforeList = func() {
		l.addSegments(3)
		require.NoError(t, l.ReleaseBeyond(l.last, 0))
		require.Equal(t, keptSegments, l.Stats().Segments)
	}
	require.NoError(t, l.CheckFiles(), "while the segments change")
	require.NoError(t, l.CheckFiles())
}

func TestDeletedEarlierSegmentIsNoticed(t *testing.T) {
	t.Parallel()
	l := newGrowingLog(t)
	l.addSegments(2)
	require.NoError(t, os.Remove(filepath.Join(l.config.Dir, segmentName(2))))
	err := l.CheckFiles()
	require.ErrorIs(t, err, disk.ErrGone)
	require.ErrorContains(t, err, segmentName(2))
}
