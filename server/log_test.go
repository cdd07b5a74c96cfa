package server_test

import (
	"log"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestFailuresAreLoggedWithoutALogger(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var out strings.Builder
		defer log.SetOutput(log.Writer()) // where slog.Default writes
		log.SetOutput(&out)
		defer slog.SetLogLoggerLevel(slog.SetLogLoggerLevel(slog.LevelInfo))

		cluster := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.Logger = nil }))
		cluster.Member(0).Client().Logger().Warn("job failed")
		cluster.Stop(0)
		closed := memnet.Listen(t)
		require.NoError(t, closed.Close())
		cluster.Config(0).Sockets.Peer = closed
		m, err := cluster.Start(0)
		require.NoError(t, err)
		<-m.Done()

		require.Contains(t, out.String(), "WARN job failed")
		require.Contains(t, out.String(), "ERROR stopping after a fatal error")
		require.NotContains(t, out.String(), "INFO")
	})
}
