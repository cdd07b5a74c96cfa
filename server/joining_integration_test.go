//go:build integration

package server_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestEmptiedFounderOfAGrownClusterServesNothing(t *testing.T) {
	t.Parallel()
	c := servertest.One(t, loose)
	c.Add(false)
	c.Add(false)
	putOn(t, c.Member(1), "kept")
	id := c.Member(0).ID()
	killAndEmpty(t, c, 0)
	c.Config(0).ElectionTimeout = 8 * time.Second // so it listens long enough on a busy machine
	start(t, c, 0)
	requireEnds(t, c.Member(0), server.ErrDataLost)
	c.Kill(0)
	require.NoFileExists(t, filepath.Join(c.Config(0).DataDir, "member", "identity"), "it has founded a cluster")
	require.Contains(t, server.Examine(c.Config(0).DataDir).Advice, "latchkey member replace")

	_, err := c.Member(1).Client().RemoveMember(testContext(t), id)
	require.NoError(t, err)
	addAt(t, c, 0, 1)
	start(t, c, 0)
	requireJoinsWhenStartedAgain(t, c, 0)
}
