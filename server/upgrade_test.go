package server_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// awaitClusterVersion writes, which makes the member apply the log, until it has reached the version.
func awaitClusterVersion(t *testing.T, c *servertest.Cluster, i, want int) {
	t.Helper()
	ctx, cl := testContext(t), c.Client()
	for n := 0; c.Member(i).ClusterVersion() != want; n++ {
		server.Pace(t, n)
		_, err := cl.Put(ctx, "k", nil)
		require.NoError(t, err)
	}
}

func TestClusterVersionRisesWhenEveryMemberSupportsIt(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.Membership.MaxClusterVersion = 1 }))
		upgrade := func(i int) {
			c.Stop(i)
			c.Config(i).Membership.MaxClusterVersion = 0
			c.Restart(i)
			c.WaitReady(i)
		}
		upgrade(0)
		upgrade(1)
		c.Stop(2)
		time.Sleep(300 * time.Millisecond) // three rounds of the upgrader
		require.Equal(t, 1, c.Member(c.Leader()).ClusterVersion(), "a member that is down may be of the old build")

		c.Config(2).Membership.MaxClusterVersion = 0
		c.Restart(2)
		for i := range 3 {
			awaitClusterVersion(t, c, i, release.Current.ClusterVersion)
		}

		c.Stop(0)
		c.Config(0).Membership.MaxClusterVersion = 1
		c.Restart(0)
		require.Equal(t, release.Current.ClusterVersion, c.Member(0).ClusterVersion(), "the version is in the checkpoint, and never falls")
	})
}

func TestSingleMemberIsAtTheLatestVersionWhenReady(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		require.Equal(t, release.Current.ClusterVersion, servertest.One(t).Member(0).ClusterVersion())
	})
}
