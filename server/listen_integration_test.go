//go:build integration

package server_test

import (
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/ports"
	"github.com/latchkey-go/latchkey/server"
)

func TestStartWaitsForAPortThatIsBeingClosed(t *testing.T) {
	t.Parallel()
	addr := ports.Addr(t)
	earlier, err := net.Listen("tcp", addr)
	require.NoError(t, err)
	closing := time.AfterFunc(50*time.Millisecond, func() { _ = earlier.Close() })
	defer closing.Stop()
	m, err := server.Start(t.Context(), server.Config{
		DataDir: t.TempDir(), ListenClientURLs: []string{"http://" + addr}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
	})
	require.NoError(t, err)
	m.Kill()
}
