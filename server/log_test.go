package server_test

import (
	"log"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestFailuresAreLoggedWithoutALogger(t *testing.T) {
	var out strings.Builder
	defer log.SetOutput(log.Writer()) // where slog.Default writes
	log.SetOutput(&out)
	defer slog.SetLogLoggerLevel(slog.SetLogLoggerLevel(slog.LevelInfo))

	cluster := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.Logger = nil }))
	cluster.Member(0).Client().Logger().Warn("job failed")
	cluster.Stop(0)
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, closed.Close())
	cluster.Config(0).Sockets.Peer = closed
	m, err := cluster.Start(0)
	require.NoError(t, err)
	<-m.Done()

	require.Contains(t, out.String(), "WARN job failed")
	require.Contains(t, out.String(), "ERROR stopping after a fatal error")
	require.NotContains(t, out.String(), "INFO")
}
