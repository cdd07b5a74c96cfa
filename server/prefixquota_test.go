package server_test

import (
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// fullPrefix is the quota that fillPrefix leaves.
var fullPrefix = client.Quota{Prefix: "a/", Used: 10_000, Limit: 10_000}

// fillPrefix sets a quota for ten keys, and writes many more at once, through all members.
func fillPrefix(t *testing.T, c *servertest.Cluster) {
	t.Helper()
	ctx := testContext(t)
	awaitClusterVersion(t, c, 0, release.Current.ClusterVersion)
	require.NoError(t, c.Client().Namespace("a").SetQuota(ctx, "/", fullPrefix.Limit))
	var writers sync.WaitGroup
	for i := range 60 {
		member := c.Member(i % len(c.Endpoints())).Client()
		writers.Go(func() {
			if _, err := member.Put(ctx, fmt.Sprintf("a/%02d", i), make([]byte, 1000-4-256)); err != nil {
				assert.ErrorIs(t, err, client.ErrNoSpace)
			}
		})
	}
	writers.Wait()
}

// requireFullPrefix checks that the prefix is full, and that nothing else is.
func requireFullPrefix(t *testing.T, c *client.Client) {
	t.Helper()
	ctx := testContext(t)
	_, err := c.Put(ctx, "a/more", nil)
	require.ErrorIs(t, err, client.ErrNoSpace)
	require.NotErrorIs(t, err, client.ErrUncertain)
	require.ErrorContains(t, err, `prefix "a/" uses 10000 bytes of its quota of 10000`)
	quotas, err := c.Quotas(ctx)
	require.NoError(t, err)
	require.Equal(t, []client.Quota{fullPrefix}, quotas)
	_, err = c.Put(ctx, "b/more", nil)
	require.NoError(t, err)
}

func TestPrefixQuotaIsExactAndSurvivesRestartsAndRestores(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		fillPrefix(t, c)
		requireFullPrefix(t, c.Client())
		for i, end := range []func(int){c.Stop, c.Kill} {
			end(i)
			c.Restart(i)
			c.WaitReady(i)
			requireFullPrefix(t, c.Member(i).Client())
		}

		for i := range 3 {
			c.Stop(i)
		}
		snapshot := filepath.Join(t.TempDir(), "snapshot.db")
		_, err := server.Backup(c.Config(0).DataDir, snapshot)
		require.NoError(t, err)
		for i := range 2 {
			restoreMember(t, c.Config(i), snapshot)
		}
		startTogether(t, c, 0, 1) // the member that is missing does not delay the quotas
		requireFullPrefix(t, c.Member(1).Client())
	})
}

func TestNewMemberGetsThePrefixQuotas(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t)
		fillPrefix(t, c)
		added := c.Add(false)
		c.WaitReady(added)
		require.Positive(t, c.Member(added).InstalledCheckpoints())
		requireFullPrefix(t, c.Member(added).Client())
	})
}

func TestRemovedPrefixQuotaStaysRemoved(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t)
		fillPrefix(t, c)
		for _, want := range []error{nil, client.ErrQuotaNotFound} {
			c.Stop(0)
			c.Restart(0)
			require.ErrorIs(t, c.Member(0).Client().RemoveQuota(ctx, "a/"), want)
		}
		_, err := c.Client().Put(ctx, "a/more", nil)
		require.NoError(t, err)
	})
}

func TestFullPrefixAsEtcdsClientsAndOperatorsSeeIt(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t)
		c.Stop(0)
		awaitLog := expectLog(t, c, 0, "prefix=a/ used=10000 limit=10000")
		c.Restart(0)
		fillPrefix(t, c)
		awaitLog()
		endpoint := c.Endpoints()[0]

		_, err := dial(t, endpoint).Put(ctx, put("a/more", ""))
		require.Equal(t, rpctypes.ErrNoSpace, rpctypes.Error(err))
		_, body := requestHTTP(t, false, "http://"+endpoint+"/v3/kv/put", `{"key":"YS94"}`)
		require.Contains(t, body, rpctypes.ErrNoSpace.Error())

		require.NoError(t, c.Client().SetQuota(ctx, "\xff", 1))
		require.NoError(t, c.Client().SetQuota(ctx, `"\xff"`, 2))
		_, metrics := requestHTTP(t, false, "http://"+endpoint+"/metrics", "")
		require.Contains(t, metrics, `latchkey_prefix_quota_used_bytes{prefix="a/"} 10000`)
		require.Contains(t, metrics, `latchkey_prefix_quota_limit_bytes{prefix="\"\\xff\""} 1`)
		require.Contains(t, metrics, "latchkey_prefix_quota_refusals_total 52\n")

		_, err = v3lockpb.NewLockClient(server.Connect(t, endpoint)).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("a/lock")})
		require.NoError(t, err, "the lock service uses the reserve")
	})
}

func TestWritePastItsPrefixQuotaRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) { cfg.QuotaBytes = 1 << 20 }))
		fillPrefix(t, c)
		_, err := c.Client().Put(testContext(t), "a/larger-than-the-store", make([]byte, 1<<20))
		require.ErrorAs(t, err, new(*client.QuotaError))
		requireFullPrefix(t, c.Client())
	})
}

func TestReservesOfStoreAndPrefixWorkTogether(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) { cfg.QuotaBytes = testQuota }))
		fillPrefix(t, c)
		putUntilFull(ctx, t, c.Client(), "b/")
		_, err := c.Client().Put(client.WithReserve(ctx), "a/lock", nil)
		require.NoError(t, err)
	})
}

func TestPrefixQuotasNeedClusterVersion5(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) { cfg.Membership.MaxClusterVersion = 4 })).Client()
		_, listErr := c.Quotas(ctx)
		for _, err := range []error{listErr, c.SetQuota(ctx, "a/", 1), c.RemoveQuota(ctx, "a/")} {
			require.ErrorIs(t, err, client.ErrNotSupported)
			require.ErrorContains(t, err, "the cluster is at version 4")
		}
	})
}

func TestUserSeesOnlyTheQuotasOfItsOwnKeys(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t, servertest.WithConfig(cheap))
		s := secure(t, c) // the user may write below "a", and read below "c"
		quotas := latchkeyv1.NewQuotasClient(server.Connect(t, c.Endpoints()[0]))
		for _, prefix := range []string{"a", "a/x/", "a/y/", "b", "c"} {
			_, err := quotas.Set(s.root, &latchkeyv1.SetQuotaRequest{Prefix: []byte(prefix), Limit: 1})
			require.NoError(t, err)
		}
		for below, want := range map[string][]string{"": {"a", "a/x/", "a/y/", "c"}, "a/x/q": {"a", "a/x/"}, "b": nil} {
			list, err := quotas.Usage(s.user, &latchkeyv1.QuotaUsageRequest{Prefix: []byte(below)})
			require.NoError(t, err)
			var got []string
			for _, q := range list.Quotas {
				got = append(got, string(q.Prefix))
			}
			require.Equal(t, want, got, below)
		}

		_, setErr := quotas.Set(s.user, &latchkeyv1.SetQuotaRequest{Prefix: []byte("a"), Limit: 2})
		_, removeErr := quotas.Remove(s.user, &latchkeyv1.RemoveQuotaRequest{Prefix: []byte("a")})
		_, listErr := quotas.List(s.user, &latchkeyv1.ListQuotasRequest{})
		_, putErr := s.members[0].Put(s.user, put("b", ""))
		for _, err := range []error{setErr, removeErr, listErr, putErr} {
			requireStatus(t, rpctypes.ErrGRPCPermissionDenied, err)
		}
	})
}
