//go:build integration

package server_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server"
)

// Each member listens on two sockets, with and without TLS, and is reached at one of them.
func TestPeersOnUnixSockets(t *testing.T) {
	t.Chdir(t.TempDir())
	urls := []string{"unix://m0:1", "unixs://m1:2"}
	var members []*server.Server
	for i, u := range urls {
		name := fmt.Sprint("m", i)
		m, err := server.Start(t.Context(), server.Config{
			Name: name, ListenClientURLs: []string{"http://127.0.0.1:0"}, PeerTLS: server.TLS{Auto: true},
			ListenPeerURLs: []string{"unix://" + name + ":1", "unixs://" + name + ":2"}, AdvertisePeerURLs: []string{u},
			InitialCluster: "m0=" + urls[0] + ",m1=" + urls[1],
		})
		require.NoError(t, err)
		t.Cleanup(m.Kill)
		members = append(members, m)
	}
	require.Less(t, putOn(t, members[0], "a"), putOn(t, members[1], "b"))
}
