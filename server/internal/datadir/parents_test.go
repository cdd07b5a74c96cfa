//go:build unix

package datadir

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// syncRecorder records the directories that are synced, and fails for the one that is named "private".
type syncRecorder struct {
	disk.FS
	synced []string // their own names, not those of links
}

func (r *syncRecorder) SyncDir(dir string) error {
	name, err := os.ReadFile(dir + "/name")
	if err != nil {
		return nil // it is not one of linkedTree's
	}
	r.synced = append(r.synced, string(name))
	if string(name) == "private" {
		return os.ErrInvalid
	}
	return nil
}

// linkedTree returns a directory in which lib/link leads to disk/private/data. Each directory has its name in a file.
func linkedTree(t *testing.T) string {
	top := t.TempDir()
	for _, dir := range []string{"lib", "lib/other", "disk", "disk/private", "disk/private/data"} {
		require.NoError(t, os.Mkdir(filepath.Join(top, dir), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(top, dir, "name"), []byte(filepath.Base(dir)), 0o600))
	}
	require.NoError(t, os.Symlink("../disk/private/data", filepath.Join(top, "lib/link")))
	return top
}

func TestStartSyncsTheNamesThatLeadToItsDirectory(t *testing.T) {
	top := linkedTree(t)
	t.Chdir(top + "/lib/link")
	for root, want := range map[string][]string{
		top + "/disk/private/data": {"data", "private", "disk"},
		top + "/lib/link":          {"data", "private", "disk", "lib"},
		top + "/lib/link/":         {"data", "private", "disk", "lib"},
		top + "/lib/link/../other": {"other", "lib"}, // filepath.Join puts the files there
		".":                        {"data", "private", "disk"},
		"../data":                  {"data", "private", "disk"},
	} {
		files := new(syncRecorder)
		require.NoError(t, layout{root: root}.syncFound(files), root)
		require.Subset(t, files.synced, want, root)
	}
}

func TestSnapshotIsSyncedWhereItWasWritten(t *testing.T) {
	t.Parallel()
	path := linkedTree(t) + "/lib/link/../data/backup.db" // there is no lib/data
	require.NoError(t, writeVerified(path, func(io.Writer) error { return nil }, func(string) error { return nil }))
}
