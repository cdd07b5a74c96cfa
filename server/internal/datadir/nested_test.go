package datadir

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

var founderSeed = Seed{Identity: wal.Identity{ClusterID: 1, MemberID: 2}, Members: []state.Member{{ID: 2}}}

func openWithSeed(path string, seed Seed) error {
	bootstrap := func([]state.Member) (Seed, error) { return seed, nil }
	d, _, err := Open(Config{Path: path, Bootstrap: bootstrap, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	return d.Close()
}

func TestNoClusterIsFoundedAroundAnotherDataDirectory(t *testing.T) {
	t.Parallel()
	seed := founderSeed
	open := func(path string) error { return openWithSeed(path, seed) }
	outer := t.TempDir()
	inner := filepath.Join(outer, "restored")
	require.NoError(t, open(inner))

	err := open(outer)
	require.ErrorIs(t, err, ErrForeignDataDir)
	require.ErrorContains(t, err, inner)
	require.NoDirExists(t, filepath.Join(outer, "member"))

	seed.Joining = true
	require.NoError(t, open(outer), "a joiner gets the cluster's data")
}

func TestNoClusterIsFoundedBesideAnUnfinishedRestore(t *testing.T) {
	t.Parallel()
	for remains, files := range map[string]fstest.MapFS{
		"restoring.Ab3xYz":  {"restoring.Ab3xYz": {Mode: os.ModeDir}},
		"restoring.member":  {"restoring.member/snap/db": {}},
		"snapshot.received": {"snapshot.received": {}},
	} {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, files))
		err := openWithSeed(dir, founderSeed)
		require.ErrorIs(t, err, ErrForeignDataDir)
		require.ErrorContains(t, err, "repeat the restore, or delete "+filepath.Join(dir, remains))
		require.NoDirExists(t, filepath.Join(dir, "member"))
		require.Contains(t, Examine(dir).Advice, "Repeat the restore")

		joiner := founderSeed
		joiner.Joining = true
		require.NoError(t, openWithSeed(dir, joiner), "a joiner gets the cluster's data")
	}
}

func TestOtherFilesDoNotPreventFounding(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	files := fstest.MapFS{"lost+found": {Mode: os.ModeDir}, "backup.db": {}, "restoring.log": {}, "member.new/snap/db": {}}
	require.NoError(t, os.CopyFS(dir, files))
	require.NoError(t, openWithSeed(dir, founderSeed))
}
