package server_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

const (
	testQuota      = 4 << 20
	testValueBytes = 64 << 10
)

// putUntilFull writes new keys below a prefix until the store refuses one, and returns how many bytes it wrote.
func putUntilFull(ctx context.Context, t *testing.T, c *client.Client, prefix string) (written int) {
	t.Helper()
	for ; written < 4*testQuota; written += testValueBytes {
		if _, err := c.Put(ctx, fmt.Sprint(prefix, written), make([]byte, testValueBytes)); err != nil {
			require.ErrorIs(t, err, client.ErrNoSpace)
			return written
		}
	}
	t.Fatal("the store refuses nothing")
	return written
}

func TestReserveIsBoundedAndOnlyForThoseWhoAsk(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		cluster := servertest.Three(t, servertest.WithConfig(func(cfg *server.Config) { cfg.QuotaBytes = testQuota }))
		until(t, ctx, "the cluster version rises", func() bool {
			return min(cluster.Member(0).ClusterVersion(), cluster.Member(1).ClusterVersion(), cluster.Member(2).ClusterVersion()) >= 2
		})
		c, reserve := cluster.Client(), client.WithReserve(ctx)
		putUntilFull(ctx, t, c, "data/")

		lease, err := c.Grant(reserve, time.Minute)
		require.NoError(t, err)
		res, err := c.Txn().Then(client.OpPut("claim", []byte("mine"), client.WithLease(lease.ID))).Commit(reserve)
		require.NoError(t, err)
		for _, plain := range []context.Context{ctx, client.WithoutReserve(reserve)} {
			_, err = c.Put(plain, "other", nil)
			require.ErrorIs(t, err, client.ErrNoSpace)
			_, err = c.Grant(plain, time.Minute)
			require.ErrorIs(t, err, client.ErrNoSpace)
		}
		for i := range 3 {
			until(t, ctx, "every member applies the write", func() bool {
				st, err := c.Status(ctx, cluster.Endpoints()[i])
				return err == nil && st.Revision == res.Revision
			})
		}
		require.InDelta(t, 4<<20, putUntilFull(reserve, t, c, "more/"), 4*testValueBytes)
	})
}

// A member of the previous release cannot decode a command that uses the reserve.
func TestReserveNeedsClusterVersion2(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) {
			cfg.QuotaBytes, cfg.Membership.MaxClusterVersion = testQuota, 1
		})).Client()
		putUntilFull(ctx, t, c, "data/")
		_, err := c.Put(client.WithReserve(ctx), "claim", nil)
		require.ErrorIs(t, err, client.ErrNoSpace)
	})
}

// With live data near the quota, history is compacted long before it reaches its usual limit.
func TestHistoryYieldsToLiveData(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) { cfg.QuotaBytes = testQuota })).Client()
		value := make([]byte, testValueBytes)
		first, err := c.Put(ctx, "busy", value)
		require.NoError(t, err)
		for i := range testQuota * 85 / 100 / testValueBytes {
			_, err := c.Put(ctx, fmt.Sprint("data/", i), value)
			require.NoError(t, err)
		}
		for range 6 {
			_, err := c.Put(ctx, "busy", value)
			require.NoError(t, err)
		}
		until(t, ctx, "history is compacted", func() bool {
			_, err := c.Get(ctx, "busy", client.AtRevision(first.Revision))
			return err != nil
		})
		alarms, err := c.Alarms(ctx)
		require.NoError(t, err)
		require.Empty(t, alarms)
	})
}

// A user that takes all that it can get of the reserve, even with concurrent writes, leaves every other user its share.
func TestReserveHasAShareForEachUser(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) { cheap(cfg); cfg.QuotaBytes = testQuota }))
		s := secure(t, cluster)
		until(t, s.ctx, "the cluster version rises", func() bool { return cluster.Member(0).ClusterVersion() >= 2 })
		greedy, reserve := cluster.Member(0).Client(), client.WithReserve(s.ctx) // it acts as root
		worker := fixture.NewClient(t, cluster.Endpoints(), client.Config{Username: "u", Password: userPassword})
		defer worker.Close()
		putUntilFull(s.ctx, t, greedy, "data/")
		var writers sync.WaitGroup
		for i := range 8 {
			writers.Go(func() { _, _ = greedy.Put(reserve, fmt.Sprint("large/", i), make([]byte, 1<<20)) })
		}
		writers.Wait()

		const share = 4 << 20 / 2 / 2
		for range 3 { // what the worker frees is its own again
			putUntilFull(reserve, t, greedy, "more/")
			require.InDelta(t, share, putUntilFull(reserve, t, worker, "a/"), 2*testValueBytes)
			_, err := s.members[0].DeleteRange(s.user, &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("b")})
			require.NoError(t, err)
		}
	})
}
