package server_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/reserve"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestQuotaRefusesGrowthOnly(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) {
			cfg.QuotaBytes = 64 << 10
			server.SetQuotaHold(cfg, time.Millisecond)
		}))
		m := dial(t, c.Endpoints()[0])
		value := string(make([]byte, 8<<10))
		var err error
		for i := 0; err == nil; i++ {
			require.Less(t, i, 20, "the quota refuses nothing")
			_, err = m.Put(ctx, put(fmt.Sprintf("k%d", i), value))
		}
		require.Equal(t, rpctypes.ErrGRPCNoSpace.Error(), err.Error())
		_, err = m.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
		require.NoError(t, err, "a delete passes")
		until(t, ctx, "room is made, and the alarm goes", func() bool {
			_, err := m.Put(ctx, put("k", "v"))
			return err == nil
		})
	})
}

// What etcd's own test of alarms does: one key is overwritten until the member
// is full. A refused client finds the alarm; history is cut and the alarm goes
// by itself; what an operator does besides is no error.
func TestQuotaAlarmComesAndGoes(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const pageBytes = 4096
		ctx := testContext(t)
		quota := func(cfg *server.Config) {
			cfg.QuotaBytes = 13 * pageBytes
			server.SetQuotaHold(cfg, 2*time.Second)
		}
		c := servertest.Three(t, servertest.WithConfig(quota))
		follower := (c.Leader() + 1) % 3
		m := dial(t, c.Endpoints()[follower])
		_, err := m.Put(ctx, put("1st", strings.Repeat("a", 64)))
		require.NoError(t, err)
		page := strings.Repeat("b", pageBytes)
		for i := 0; err == nil; i++ {
			require.Less(t, i, 50, "the quota refuses nothing")
			_, err = m.Put(ctx, put("2nd", page))
		}
		requireStatus(t, rpctypes.ErrGRPCNoSpace, err)
		status, err := m.Status(ctx, &pb.StatusRequest{})
		require.NoError(t, err)
		_, err = m.Compact(ctx, &pb.CompactionRequest{Revision: status.Header.Revision, Physical: true})
		require.NoError(t, err)
		_, err = m.Defragment(ctx, &pb.DefragmentRequest{})
		require.NoError(t, err)
		disarmed, err := m.Alarm(ctx, alarmRequest(alarmOff, c.Member(follower).ID(), pb.AlarmType_NOSPACE))
		require.NoError(t, err)
		require.Len(t, disarmed.Alarms, 1, "it was on for long enough to be seen")
		_, err = m.Put(ctx, put("4th", "small"))
		require.NoError(t, err)

		// Again, and nobody helps.
		putSoon := func(key, value string) {
			until(t, ctx, "no space for "+key, func() bool {
				_, err := m.Put(ctx, put(key, value))
				return err == nil
			})
		}
		for err = nil; err == nil; {
			_, err = m.Put(ctx, put("2nd", page))
		}
		requireStatus(t, rpctypes.ErrGRPCNoSpace, err)
		putSoon("5th", "small")
		list, err := m.Alarm(ctx, alarmRequest(alarmGet, 0, 0))
		require.NoError(t, err)
		require.Empty(t, list.Alarms)

		// Live data is not cut, so the alarm stays until something is deleted.
		for i := range 11 { // with "2nd", too much for the alarm to clear
			putSoon(fmt.Sprint("live", i), page)
		}
		_, err = m.Put(ctx, put("live11", page))
		requireStatus(t, rpctypes.ErrGRPCNoSpace, err)
		list, err = m.Alarm(ctx, alarmRequest(alarmGet, 0, 0))
		require.NoError(t, err)
		require.Len(t, list.Alarms, 1)
		require.Equal(t, pb.AlarmType_NOSPACE, list.Alarms[0].Alarm)
		_, err = m.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put("x", "y")}}}})
		requireStatus(t, rpctypes.ErrGRPCNoSpace, err)
		_, err = m.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 10})
		requireStatus(t, rpctypes.ErrGRPCNoSpace, err)
		status, err = m.Status(ctx, &pb.StatusRequest{})
		require.NoError(t, err)
		require.Len(t, status.Errors, 1)
		require.Equal(t, list.Alarms[0].String(), status.Errors[0])
		_, err = m.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("live"), RangeEnd: []byte("livf")})
		require.NoError(t, err)
		putSoon("6th", "small")
	})
}

// An operator's alarm stays, over a restart too, until an operator ends it.
func TestOperatorsAlarmStays(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t)
		m := dial(t, c.Endpoints()[0])
		for _, alarm := range []struct {
			typ  pb.AlarmType
			want error
		}{{pb.AlarmType_NOSPACE, rpctypes.ErrGRPCNoSpace}, {pb.AlarmType_CORRUPT, rpctypes.ErrGRPCCorrupt}} {
			_, err := m.Alarm(ctx, alarmRequest(alarmOn, 7, alarm.typ))
			require.NoError(t, err)
			c.Kill(0)
			c.Restart(0)
			m = dial(t, c.Endpoints()[0])
			_, err = m.Put(ctx, put("a", "b"))
			requireStatus(t, alarm.want, err)
			_, err = m.Range(ctx, &pb.RangeRequest{Key: []byte("a")})
			require.NoError(t, err)
			got, err := m.Alarm(ctx, alarmRequest(alarmOff, 7, alarm.typ))
			require.NoError(t, err)
			require.Len(t, got.Alarms, 1)
			require.NotZero(t, got.Header.ClusterId)
			_, err = m.Put(ctx, put("a", "b"))
			require.NoError(t, err)
		}
	})
}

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
		c, claiming := cluster.Client(), client.WithReserve(ctx)
		putUntilFull(ctx, t, c, "data/")

		lease, err := c.Grant(claiming, time.Minute)
		require.NoError(t, err)
		res, err := c.Txn().Then(client.OpPut("claim", []byte("mine"), client.WithLease(lease.ID))).Commit(claiming)
		require.NoError(t, err)
		for _, plain := range []context.Context{ctx, reserve.Without(claiming)} {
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
		require.InDelta(t, 4<<20, putUntilFull(claiming, t, c, "more/"), 4*testValueBytes)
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
//
// Guarantee of server: Isolation of users.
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

// A member that starts has no record of what users have taken. That frees their shares, but not the common half.
func TestRestartDoesNotRenewTheCommonReserve(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) { cheap(cfg); cfg.QuotaBytes = testQuota }))
		s := secure(t, cluster)
		until(t, s.ctx, "the cluster version rises", func() bool { return cluster.Member(0).ClusterVersion() >= 2 })
		reserve := client.WithReserve(s.ctx)
		putUntilFull(reserve, t, cluster.Member(0).Client(), "data/")
		putUntilFull(reserve, t, cluster.Member(0).Client(), "more/")
		cluster.Stop(0)
		cluster.Restart(0)
		cluster.WaitReady(0)
		const share = 4 << 20 / 2 / 2
		require.LessOrEqual(t, putUntilFull(reserve, t, cluster.Member(0).Client(), "again/"), share)
	})
}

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

// Guarantee of server: Prefix quotas.
func TestPrefixQuotaIsExactAndSurvivesRestartsAndRestores(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t, byMajority)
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

const benchQuotas = 1000

func teamPrefix(i int) string { return fmt.Sprintf("teams/%04d/", i) }

// BenchmarkPutsUnderQuotas alternates between a member with 1,000 quotas and one with none, and reports the median ratio of
// their rates.
func BenchmarkPutsUnderQuotas(b *testing.B) {
	for _, callers := range []int{1, 64, 512} {
		b.Run(fmt.Sprint(callers, "callers"), func(b *testing.B) {
			plain := servertest.One(b).Client()
			limited := servertest.One(b).Client()
			for i := range benchQuotas {
				require.NoError(b, limited.SetQuota(b.Context(), teamPrefix(i), 1<<20))
			}
			var ratios []float64
			for b.Loop() {
				without := timePuts(b, plain, callers)
				with := timePuts(b, limited, callers)
				ratios = append(ratios, without.Seconds()/with.Seconds())
			}
			slices.Sort(ratios)
			b.ReportMetric(ratios[len(ratios)/2], "ratio")
		})
	}
}

// timePuts writes below all prefixes. The sizes vary, so that the usage changes.
func timePuts(b *testing.B, c *client.Client, callers int) time.Duration {
	value := make([]byte, 512)
	began := time.Now()
	var running sync.WaitGroup
	for range callers {
		running.Go(func() {
			for range 50 {
				key := fmt.Sprint(teamPrefix(rand.IntN(benchQuotas)), rand.IntN(8))
				_, err := c.Put(b.Context(), key, value[:rand.IntN(len(value))])
				assert.NoError(b, err)
			}
		})
	}
	running.Wait()
	return time.Since(began)
}
