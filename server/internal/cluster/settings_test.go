package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

func TestSettingsThatContradictTheStoredMembership(t *testing.T) {
	members := []state.Member{{ID: 1, Name: "a", PeerURLs: []string{"http://a:2380"}}, {ID: 2, Name: "b", PeerURLs: []string{"http://b:2380"}}}
	const both = "b=http://b:2380/,a=http://a:2380"
	for name, tt := range map[string]struct {
		config Settings
		want   string
	}{
		"none given":         {Settings{}, ""},
		"the same":           {Settings{InitialCluster: both, AdvertisePeerURLs: []string{"http://a:2380"}}, ""},
		"address for a name": {Settings{InitialCluster: both, AdvertisePeerURLs: []string{"http://10.0.0.1:2380"}}, ""},
		"other members":      {Settings{InitialCluster: "a=http://a:2380"}, "initial-cluster has no effect: the data directory holds the members a=http://a:2380,b=http://b:2380"},
		"other host":         {Settings{AdvertisePeerURLs: []string{"http://c:2380"}}, "initial-advertise-peer-urls has no effect: the other members connect to http://a:2380"},
		"other scheme":       {Settings{InitialCluster: both, AdvertisePeerURLs: []string{"https://a:2380"}}, "latchkey member update 1"},
		"other port":         {Settings{ListenPeerURLs: []string{"http://0.0.0.0:2390"}}, "listen-peer-urls is http://0.0.0.0:2390, but"},
	} {
		tt.config.Name = "a"
		if tt.config.ListenPeerURLs == nil {
			tt.config.ListenPeerURLs = []string{"http://127.0.0.1:2380"}
		}
		got := Contradictions(tt.config, members, members[0])
		if tt.want == "" {
			require.Empty(t, got, name)
			continue
		}
		require.Len(t, got, 1, name)
		require.Contains(t, got[0], tt.want, name)
	}
}
