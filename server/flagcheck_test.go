package server

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

func TestSettingsThatContradictTheStoredMembership(t *testing.T) {
	members := []state.Member{{ID: 1, Name: "a", PeerURLs: []string{"http://a:2380"}}, {ID: 2, Name: "b", PeerURLs: []string{"http://b:2380"}}}
	const both = "b=http://b:2380/,a=http://a:2380"
	for name, tt := range map[string]struct {
		config Config
		want   string
	}{
		"none given":         {Config{}, ""},
		"the same":           {Config{InitialCluster: both, AdvertisePeerURLs: []string{"http://a:2380"}}, ""},
		"address for a name": {Config{InitialCluster: both, AdvertisePeerURLs: []string{"http://10.0.0.1:2380"}}, ""},
		"other members":      {Config{InitialCluster: "a=http://a:2380"}, "initial-cluster has no effect: the data directory holds the members a=http://a:2380,b=http://b:2380"},
		"other host":         {Config{AdvertisePeerURLs: []string{"http://c:2380"}}, "initial-advertise-peer-urls has no effect: the other members connect to http://a:2380"},
		"other scheme":       {Config{InitialCluster: both, AdvertisePeerURLs: []string{"https://a:2380"}}, "latchkey member update 1"},
		"other port":         {Config{ListenPeerURLs: []string{"http://0.0.0.0:2390"}}, "listen-peer-urls is http://0.0.0.0:2390, but"},
	} {
		tt.config.Name = "a"
		got := contradictions(tt.config.withDefaults(), members, members[0])
		if tt.want == "" {
			require.Empty(t, got, name)
			continue
		}
		require.Len(t, got, 1, name)
		require.Contains(t, got[0], tt.want, name)
	}
}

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
	require.Equal(t, []string{"http://a:1", "http://a:0", "http://a:0"}, distinct([]string{"http://a:1", "http://a:1", "http://a:0", "http://a:0"}))
}
