package server_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestPeerTLSIsSwitchedOnOneMemberAtATime(t *testing.T) {
	t.Parallel()
	ca := certtest.New(t)
	c := servertest.Three(t)
	l := startLoad(t, c.Endpoints(), "tls")
	for i := range 3 {
		c.Stop(i)
		c.Config(i).PeerTLS = mutual(ca, ca.Issue("member"))
		c.Restart(i)
	}
	for i := range 3 {
		id, urls := c.Member(i).ID(), []string{"https://" + hostOf(c.Config(i).ListenPeerURLs[0])}
		c.Stop(i)
		l.more(5) // there is a leader
		_, err := c.Client().UpdateMember(testContext(t), id, urls)
		require.NoError(t, err)
		c.Config(i).ListenPeerURLs = urls
		c.Restart(i)
	}
	l.more(5)
	l.finish(c.Endpoints()[0])
	require.Equal(t, 3, strings.Count(c.Member(2).Cluster(), "=https://"))
}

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
