package disk

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// syncRecorder lists the directories that it is asked to sync.
type syncRecorder struct {
	FS
	synced []string
}

func (r *syncRecorder) SyncDir(dir string) error {
	r.synced = append(r.synced, filepath.Clean(dir))
	return nil
}

// /proc stands for a mounted disk.
func TestSyncParentsStaysOnOneFileSystem(t *testing.T) {
	var files syncRecorder
	SyncParents(&files, "/proc/self/fd")
	require.Contains(t, files.synced, "/proc")
	require.NotContains(t, files.synced, "/")
}
