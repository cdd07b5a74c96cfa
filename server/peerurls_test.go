package server_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestPeerTLSIsSwitchedOnOneMemberAtATime(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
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
	})
}
