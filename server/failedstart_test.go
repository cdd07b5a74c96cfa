package server_test

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/server"
)

// A start that fails at its last step must not go on connecting to the peers under the member's id.
func TestFailedStartStopsConnectingToPeers(t *testing.T) {
	var sockets [2]net.Listener
	for i := range sockets {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer l.Close()
		sockets[i] = l
	}
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	_, err := server.Start(t.Context(), server.Config{
		Name: "a", DataDir: t.TempDir(), ListenClientURLs: []string{"http://127.0.0.1:0"},
		InitialCluster: "a=http://" + sockets[0].Addr().String() + ",b=http://" + sockets[1].Addr().String(),
		Sockets:        server.Sockets{Peer: sockets[0]},
		Web:            server.Web{CORS: []string{"page.example"}},
	})
	require.ErrorContains(t, err, "is not an origin")
}
