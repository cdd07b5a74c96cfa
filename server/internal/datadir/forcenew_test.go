package datadir

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/identity"
)

// removalWatcher notes whether a file's directory is synced after the file is gone.
type removalWatcher struct {
	disk.FS
	path    string
	durable bool
}

func (w *removalWatcher) SyncDir(dir string) error {
	if dir == filepath.Dir(w.path) {
		w.durable = !exists(w.path)
	}
	return nil
}

func TestRemovalOfAMarkerIsDurable(t *testing.T) {
	t.Parallel()
	agree := func(identity.Self) error { return nil }
	for marker, force := range map[string]func(identity.Self) error{"FORCED": nil, "DATA-LOST": agree, "REMOVED": agree} {
		t.Run(marker, func(t *testing.T) {
			h := newHost(t)
			d, _ := h.mustOpen(agree)
			require.NoError(t, d.Close())
			files := &removalWatcher{FS: disk.OS(), path: filepath.Join(h.member(), marker)}
			require.NoError(t, os.WriteFile(files.path, nil, 0o600))

			d, _, err := Open(Config{Path: h.root, FS: files, Force: force, Logger: slog.New(slog.DiscardHandler)})
			require.NoError(t, err)
			defer d.Close()
			require.True(t, files.durable)
		})
	}
}
