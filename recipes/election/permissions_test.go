package election_test

import (
	"fmt"
	"iter"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// A role that lacks the key of the successor must be denied by all members of etcd, or their data would differ.
func TestCampaignComparesTheKeysThatItReads(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := fixture.NewClient(t, servertest.One(t).Endpoints(), conformance.CheckReadsOfWrites(t))
		leadership, err := election.New[string](c, "leader").Campaign(t.Context(), "me")
		require.NoError(t, err)
		require.NoError(t, leadership.Resign(t.Context()))
	})
}

// An observer whose role has only the election's keys reads the records at each change. It reads a few, and still reports
// no candidate that yields.
func TestObserverWithFewGrantsReadsFewRecords(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const candidates = 60
		ctx := t.Context()
		member := fixture.Start(t, func(c *server.Config) { c.Auth.BcryptCost = 4 })
		root := fixture.NewClient(t, member.Endpoints(), client.Config{Username: "root", Password: "secret"})
		require.NoError(t, root.AddRole(ctx, "observer"))
		for _, name := range []string{"root", "observer"} {
			require.NoError(t, root.AddUser(ctx, name, "secret"))
			require.NoError(t, root.GrantRole(ctx, name, name))
		}
		for _, prefix := range []string{"job/", "job.prio/", "job.next"} {
			require.NoError(t, root.GrantPermission(ctx, "observer", client.Read, prefix, client.Prefix()))
		}
		require.NoError(t, root.EnableAuth(ctx))

		first, err := election.New[string](root, "job").Campaign(ctx, "first")
		require.NoError(t, err)
		var waiters sync.WaitGroup
		for i := range candidates { // the last one has the priority 1
			session, err := root.NewSession(ctx)
			require.NoError(t, err)
			e := election.New[string](root, "job",
				election.WithSession(session), election.WithIdentity(fmt.Sprint(i)), election.WithPriority((i+1)/candidates))
			waiters.Go(func() {
				if l, err := e.Campaign(ctx, "waiter"); assert.NoError(t, err) {
					assert.NoError(t, l.Resign(ctx))
				}
			})
			member.Elapse(time.Millisecond)
		}
		var traffic fixture.Traffic
		conf := traffic.Config()
		conf.Username, conf.Password = "observer", "secret"
		next, stop := iter.Pull2(election.New[string](fixture.NewClient(t, member.Endpoints(), conf), "job").Observe(ctx))
		defer stop()
		_, err, _ = next()
		require.NoError(t, err)
		require.NoError(t, first.Resign(ctx))
		waiters.Wait()

		var leaders []string
		for len(leaders) < candidates {
			leader, err, _ := next()
			require.NoError(t, err)
			if !leader.Vacant {
				leaders = append(leaders, leader.ID)
			}
		}
		require.Equal(t, fmt.Sprint(candidates-1), leaders[0])
		require.Less(t, traffic.Keys.Load(), int64(25*candidates))
	})
}
