package server_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// Each request is counted once, whether it comes as a call, on a pipe or through the gateway.
func TestLatencyHistogramsOfEtcd(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cluster := testContext(t), servertest.One(t)
		url, calls, piped := "http://"+cluster.Endpoints()[0], dial(t, cluster.Endpoints()[0]), cluster.Client()
		for range 10 {
			_, err := piped.Put(ctx, "k", nil)
			require.NoError(t, err)
			_, err = piped.Txn().Then(client.OpGet("k")).Commit(ctx)
			require.NoError(t, err)
		}
		_, err := calls.Put(ctx, put("k", "v"))
		require.NoError(t, err)
		_, err = calls.Put(ctx, &pb.PutRequest{Key: []byte("k"), Lease: 1})
		require.Error(t, err)
		code, _ := requestHTTP(t, false, url+"/v3/kv/deleterange", `{"key":"aw=="}`)
		require.Equal(t, http.StatusOK, code)

		_, metrics := requestHTTP(t, false, url+"/metrics", "")
		for _, line := range []string{
			`etcd_server_request_duration_seconds_count{success="true",type="Put"} 11`,
			`etcd_server_request_duration_seconds_count{success="true",type="ReadonlyTxn"} 10`,
			`etcd_server_request_duration_seconds_count{success="true",type="DeleteRange"} 1`,
			`etcd_server_request_duration_seconds_bucket{success="false",type="Put",le="8.192"} 1`,
			`etcd_server_apply_duration_seconds_count{op="Put",success="true",version="v3"} 11`,
			`etcd_server_apply_duration_seconds_bucket{op="Put",success="false",version="v3",le="52.4288"} 1`,
			`etcd_server_read_indexes_failed_total 0`,
		} {
			require.Contains(t, metrics, "\n"+line+"\n")
		}
		require.Contains(t, metrics, "\netcd_server_slow_read_indexes_total ")
	})
}

func TestClientPortNamesTenantsOnlyToRoot(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		ctx := testContext(t)
		endpoint := cluster.Endpoints()[0]
		require.NoError(t, server.AwaitClusterVersion(ctx, cluster.Member(0), release.Current.ClusterVersion))
		require.NoError(t, cluster.Client().SetQuota(ctx, "tenant/", 1000))
		require.Contains(t, scrape(ctx, t, endpoint), `{prefix="tenant/"}`, "without users")

		s := secure(t, cluster)
		_, err := pb.NewLeaseClient(server.Connect(t, endpoint)).LeaseGrant(s.user, &pb.LeaseGrantRequest{TTL: 600})
		require.NoError(t, err)
		for name, caller := range map[string]context.Context{
			"no login": ctx, "a user": s.user, "an invalid token": metadata.AppendToOutgoingContext(ctx, "token", "guess"),
		} {
			metrics := scrape(caller, t, endpoint)
			require.NotRegexp(t, `tenant/|[{,](user|prefix)=`, metrics, name)
			require.Contains(t, metrics, "\netcd_server_has_leader 1\n", name)
			require.Contains(t, metrics, "\nlatchkey_prefix_quota_refusals_total 0\n", name)
		}
		metrics := scrape(s.root, t, endpoint)
		require.Contains(t, metrics, `latchkey_prefix_quota_limit_bytes{prefix="tenant/"} 1000`)
		require.Contains(t, metrics, `latchkey_account_leases{user="u"} 1`)
	})
}

// The alert LatchkeyPrefixNearQuota divides these two series.
func TestClientPortReportsTheFullestPrefixWithoutItsName(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		ctx := testContext(t)
		endpoint := cluster.Endpoints()[0]
		require.NoError(t, server.AwaitClusterVersion(ctx, cluster.Member(0), release.Current.ClusterVersion))
		for _, q := range []struct {
			prefix      string
			limit, used int
		}{{"large/", 100_000, 50_000}, {"nearly-full/", 10_000, 8500}, {"small/", 1000, 0}} {
			require.NoError(t, cluster.Client().SetQuota(ctx, q.prefix, int64(q.limit)))
			_, err := cluster.Client().Put(ctx, q.prefix+"k", make([]byte, q.used))
			require.NoError(t, err)
		}
		s := secure(t, cluster)

		metrics := scrape(ctx, t, endpoint)
		require.Regexp(t, `\nlatchkey_prefix_quota_used_bytes 8\d\d\d\n`, metrics)
		require.Contains(t, metrics, "\nlatchkey_prefix_quota_limit_bytes 10000\n")
		require.NotContains(t, scrape(s.root, t, endpoint), "\nlatchkey_prefix_quota_limit_bytes ", "root has a series for each prefix")
	})
}

func TestMetricsHaveTheFreeDiskSpace(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		for _, endpoint := range servertest.Three(t).Endpoints() {
			_, metrics := requestHTTP(t, false, "http://"+endpoint+"/metrics", "")
			require.Regexp(t, `(?m)^latchkey_disk_free_bytes [1-9]`, metrics)
		}
	})
}

// A learner that has never started cannot be scraped, so the others report it.
func TestMetricsNameALearnerThatNeverStarted(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		endpoint := c.Endpoints()[0]
		member := dial(t, endpoint)
		added, err := member.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true})
		require.NoError(t, err)
		series := func(id uint64) string { return fmt.Sprintf(`latchkey_member_is_learner{member="%x"}`, id) }

		_, metrics := requestHTTP(t, false, "http://"+endpoint+"/metrics", "")
		require.Contains(t, metrics, series(added.Member.ID)+" 1\n")
		require.Contains(t, metrics, series(added.Header.MemberId)+" 0\n")

		_, err = member.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: added.Member.ID})
		require.NoError(t, err)
		_, metrics = requestHTTP(t, false, "http://"+endpoint+"/metrics", "")
		require.NotContains(t, metrics, series(added.Member.ID))
	})
}
