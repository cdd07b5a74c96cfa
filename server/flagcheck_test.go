package server

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

func TestSpaceWarnings(t *testing.T) {
	require.Empty(t, spaceWarnings(Config{QuotaBytes: 1000}.withDefaults(), state.Size{Live: 800}))
	got := spaceWarnings(Config{QuotaBytes: 1000, AutoCompactionRetention: "0"}.withDefaults(), state.Size{Live: 801})
	require.Len(t, got, 2)
	require.Contains(t, got[0], "801 bytes of quota-backend-bytes 1000")
	require.Contains(t, got[1], "history is compacted beyond 1048576 bytes")
}

// wildcardListener claims to listen on all addresses.
type wildcardListener struct{ net.Listener }

func (wildcardListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: 2380} }

func TestWildcardListenerAdvertisesItsInitialClusterURL(t *testing.T) {
	l := listeners{peer: []net.Listener{wildcardListener{}}}
	for initial, want := range map[string]string{"a=http://host:2380": "http://host:2380", "a=http://host:2390": "http://0.0.0.0:2380"} {
		require.Equal(t, []string{want}, l.advertisePeers(Config{Name: "a", InitialCluster: initial}.withDefaults()))
	}
	require.Equal(t, []string{"http://a:1", "http://a:0", "http://a:0"}, endpoint.Distinct([]string{"http://a:1", "http://a:1", "http://a:0", "http://a:0"}))
}
