package datadir

import (
	"context"
	"log/slog"
	"math"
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
	for marker, force := range map[string]func(identity.Self) error{
		"FORCED": nil, "FORCE-REFUSED": nil, "DATA-LOST": agree, "REMOVED": agree,
	} {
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

// The marker exists while the peers are asked, so a crash at that time leaves it too.
//
// Guarantee of server: Forced starts.
func TestForceThatWasNotAgreedToStaysRefused(t *testing.T) {
	t.Parallel()
	for _, reason := range []error{identity.ErrClusterAlive, context.Canceled} {
		h := newHost(t)
		_, _, err := h.open(math.MaxInt, func(identity.Self) error {
			require.FileExists(t, h.refusedMarker())
			return reason
		})
		require.ErrorIs(t, err, reason)
		_, _, err = h.open(math.MaxInt, func(identity.Self) error { return nil })
		require.ErrorIs(t, err, identity.ErrClusterAlive)

		d, rec := h.mustOpen(nil)
		require.Len(t, rec.Machine.Members(), 2)
		require.NoError(t, d.Close())
	}
}

func TestForceThatCannotBeRecordedIsRefused(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	require.NoError(t, os.Mkdir(h.refusedMarker()+".tmp", 0o700)) // so that the marker cannot be written
	_, _, err := h.open(math.MaxInt, func(identity.Self) error { return nil })
	require.ErrorContains(t, err, "remove force-new-cluster from this member's settings")

	d, rec := h.mustOpen(nil)
	defer d.Close()
	require.Len(t, rec.Machine.Members(), 2)
}
