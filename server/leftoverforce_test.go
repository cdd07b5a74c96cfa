package server_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// rebuiltWithLeftoverForce returns a cluster that was forced and has three members again. All have ForceNewCluster, like
// the pods of one StatefulSet.
func rebuiltWithLeftoverForce(t *testing.T) (c *servertest.Cluster, members []int) {
	t.Helper()
	server.PassRevisionEpoch(t)
	c = servertest.Three(t, loose, servertest.WithConfig(func(c *server.Config) { c.Membership.ForceNewCluster = true }))
	putOn(t, c.Member(0), "old")
	killAndEmpty(t, c, 1, 2)
	c.Kill(0)
	require.NoError(t, os.RemoveAll(forcedMarker(c)))
	c.Restart(0)
	requireMemberCount(t, c, 1)
	return c, []int{0, c.Add(false), c.Add(false)}
}

func forcedMarker(c *servertest.Cluster) string {
	return filepath.Join(c.Config(0).DataDir, "member", "FORCED")
}

func requireMemberCount(t *testing.T, c *servertest.Cluster, want int) {
	t.Helper()
	list, err := dial(t, c.Endpoints()[0]).MemberList(testContext(t), &pb.MemberListRequest{Linearizable: true})
	require.NoError(t, err)
	require.Len(t, list.Members, want)
}

func TestLeftoverForceExpelsNoMember(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, members := rebuiltWithLeftoverForce(t)
		id := identityOf(t, c, 0)
		for n, first := range members {
			second, third := members[(n+1)%3], members[(n+2)%3]
			key := "written without " + c.Config(first).Name
			c.Stop(first)
			putOn(t, c.Member(second), key)
			c.Kill(second)
			c.Kill(third)

			start(t, c, first, second)
			c.Restart(third)
			require.Equal(t, id, identityOf(t, c, third))
			found, err := dial(t, c.Endpoints()[third]).Range(testContext(t), get(key))
			require.NoError(t, err)
			require.Len(t, found.Kvs, 1)
		}
	})
}

func TestSecondRecoveryFollowsTheWarning(t *testing.T) {
	t.Parallel()
	for advice, follow := range map[string]func(*testing.T, *servertest.Cluster){
		"FORCED": func(t *testing.T, c *servertest.Cluster) {
			require.NoError(t, os.Remove(forcedMarker(c)))
		},
		"start once without it": func(t *testing.T, c *servertest.Cluster) {
			c.Config(0).Membership.ForceNewCluster = false
			start(t, c, 0)
		},
	} {
		t.Run(advice, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, members := rebuiltWithLeftoverForce(t)
				for _, i := range members {
					c.Kill(i)
				}
				warned := expectLog(t, c, 0, advice)
				start(t, c, 0)
				warned()
				c.Kill(0)

				follow(t, c)
				force(t, c, 0)
				requireMemberCount(t, c, 1)
			})
		})
	}
}
