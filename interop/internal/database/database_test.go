package database

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func onEachKind(t *testing.T, test func(*testing.T, Kind)) {
	for kind := range engines {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			_, err := kind.Program()
			if errors.Is(err, ErrNotInstalled) {
				testrun.Missing(t, err)
			}
			test(t, kind)
		})
	}
}

func TestACommitSurvivesKill(t *testing.T) {
	onEachKind(t, func(t *testing.T, kind Kind) {
		ctx := t.Context()
		s, err := Start(ctx, Config{Kind: kind})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Stop()) })
		dsn, err := s.NewDatabase(ctx)
		require.NoError(t, err)
		db, err := sql.Open(s.Driver(), dsn)
		require.NoError(t, err)
		defer db.Close()
		_, err = db.ExecContext(ctx, "CREATE TABLE kept AS SELECT 7 AS n")
		require.NoError(t, err)

		require.NoError(t, s.Kill())
		require.Error(t, db.PingContext(ctx), "the process of the open connection has ended too")
		require.NoError(t, s.Restart(ctx))
		var n int
		require.NoError(t, db.QueryRowContext(ctx, "SELECT n FROM kept").Scan(&n))
		require.Equal(t, 7, n)

		require.NoError(t, s.Stop())
		require.NoDirExists(t, s.dir)
	})
}

func TestAFailedStartShowsTheLog(t *testing.T) {
	onEachKind(t, func(t *testing.T, kind Kind) {
		_, err := Start(t.Context(), Config{Kind: kind, Settings: []string{"no_such_setting=1"}})
		require.ErrorContains(t, err, "no_such_setting")
	})
}
