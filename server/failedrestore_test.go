package server_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMemberWithAFailedRestoreOnlyJoins(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t)
		killAndEmpty(t, c, 0, 1, 2)
		for _, input := range []string{"", "no snapshot"} {
			_, err := server.Restore(server.RestoreConfig{SnapshotReader: strings.NewReader(input), DataDir: c.Config(0).DataDir})
			require.Error(t, err)
			_, err = c.Start(0)
			require.ErrorContains(t, err, "has not finished, so no empty cluster is founded")
		}

		start(t, c, 1)
		c.Restart(2)
		id := identityOf(t, c, 1)
		c.Restart(0)
		require.Equal(t, id, identityOf(t, c, 0))
	})
}
