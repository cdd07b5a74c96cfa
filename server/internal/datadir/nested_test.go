package datadir

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

func TestNoClusterIsFoundedAroundAnotherDataDirectory(t *testing.T) {
	t.Parallel()
	seed := Seed{Identity: wal.Identity{ClusterID: 1, MemberID: 2}, Members: []state.Member{{ID: 2}}}
	open := func(path string) error {
		bootstrap := func([]state.Member) (Seed, error) { return seed, nil }
		d, _, err := Open(Config{Path: path, Bootstrap: bootstrap, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			return err
		}
		return d.Close()
	}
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
