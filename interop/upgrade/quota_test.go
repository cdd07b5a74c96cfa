package upgrade_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
)

// The reasons why there can be no quotas: of a server that does not know them, and of one that does.
const (
	needsRelease = "quotas need Latchkey 0.5.0 or later on all members"
	needsVersion = "quotas need cluster version 5"
)

// shopKeyBytes is what a key such as shop/a/1 takes with an empty value.
const shopKeyBytes = int64(len("shop/a/1") + 256)

// aroundQuotas returns the last release that knows no quotas, and the current build.
func aroundQuotas(t *testing.T) (released, current program) {
	path, err := harness.Build(t.Context(), harness.ToolLatchkey)
	require.NoError(t, err)
	return buildRelease(t, earlierRelease(t, "0.4.0")), program(path)
}

// clientOf returns a client of one member. The caller closes it.
func clientOf(t *testing.T, m *harness.Member) *client.Client {
	t.Helper()
	cl, err := client.New(client.Config{Endpoints: []string{m.ClientURL}})
	require.NoError(t, err)
	return cl
}

// shopQuotas returns two nested quotas, with so many keys below the inner one. One key fills it.
func shopQuotas(keys int64) []client.Quota {
	return []client.Quota{
		{Prefix: "shop/", Used: keys * shopKeyBytes, Limit: 1 << 20},
		{Prefix: "shop/a/", Used: keys * shopKeyBytes, Limit: shopKeyBytes},
	}
}

// setShopQuotas sets shopQuotas as soon as the cluster version allows it.
func setShopQuotas(t *testing.T, m *harness.Member) {
	t.Helper()
	cl := clientOf(t, m)
	defer cl.Close()
	for _, q := range shopQuotas(0) {
		eventually(t, func(ctx context.Context) error { return cl.SetQuota(ctx, q.Prefix, q.Limit) })
	}
}

// putShopKey writes key n, of at most 9, below both shopQuotas.
func putShopKey(ctx context.Context, t *testing.T, m *harness.Member, n int) {
	t.Helper()
	cl := clientOf(t, m)
	defer cl.Close()
	_, err := cl.Put(ctx, fmt.Sprint("shop/a/", n), nil)
	require.NoError(t, err, m.Name)
}

// requireFullShop checks that each member has shopQuotas, and refuses a further key to both clients without an alarm.
func requireFullShop(t *testing.T, c *harness.Cluster, keys int64) {
	t.Helper()
	ctx := interoptest.Context(t)
	want := shopQuotas(keys)
	for _, m := range c.Members {
		ours := clientOf(t, m)
		defer ours.Close()
		var got []client.Quota
		eventually(t, func(ctx context.Context) (err error) {
			got, err = ours.Quotas(ctx)
			return err
		})
		require.Equal(t, want, got, m.Name)
		_, err := ours.Put(ctx, "shop/a/more", nil)
		var refusal *client.QuotaError
		require.ErrorAs(t, err, &refusal)
		require.Equal(t, want[1], refusal.Quota)

		theirs, err := c.Client(m.ClientURL)
		require.NoError(t, err)
		defer theirs.Close()
		_, err = theirs.Put(ctx, "shop/a/more", "")
		require.ErrorIs(t, err, rpctypes.ErrNoSpace)
		_, err = theirs.Txn(ctx).Then(clientv3.OpPut("shop/more", ""), clientv3.OpPut("shop/a/more", "")).Commit()
		require.ErrorIs(t, err, rpctypes.ErrNoSpace)
		stored, err := theirs.Get(ctx, "shop/", clientv3.WithPrefix())
		require.NoError(t, err)
		require.Equal(t, keys, stored.Count)
		alarms, err := theirs.AlarmList(ctx)
		require.NoError(t, err)
		require.Empty(t, alarms.Alarms)
	}
}

// requireNoQuotas checks that each member refuses the calls about quotas with its reason.
func requireNoQuotas(t *testing.T, c *harness.Cluster, reasons ...string) {
	t.Helper()
	ctx := interoptest.Context(t)
	for i, m := range c.Members {
		cl := clientOf(t, m)
		defer cl.Close()
		_, listErr := cl.Quotas(ctx)
		for _, err := range []error{listErr, cl.SetQuota(ctx, "shop/", 1), cl.RemoveQuota(ctx, "shop/")} {
			require.ErrorIs(t, err, client.ErrNotSupported, m.Name)
			require.ErrorContains(t, err, reasons[i], m.Name)
		}
		quotas, err := cl.QuotasOf(ctx, "shop/")
		require.NoError(t, err, m.Name)
		require.Empty(t, quotas, m.Name)
	}
}

// writeFromReserve writes key i through each member i under a NOSPACE alarm: a client claims the reserve only after a refusal.
func writeFromReserve(t *testing.T, c *harness.Cluster) {
	t.Helper()
	ctx := interoptest.Context(t)
	s := connect(t, c)
	status, err := s.maint.Status(ctx, &pb.StatusRequest{})
	require.NoError(t, err)
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: status.Header.MemberId, Alarm: pb.AlarmType_NOSPACE}
	_, err = s.maint.Alarm(ctx, alarm)
	require.NoError(t, err)
	for i, m := range c.Members {
		cl := clientOf(t, m)
		defer cl.Close()
		_, err := cl.Put(ctx, "plain", nil)
		require.ErrorIs(t, err, client.ErrNoSpace)
		putShopKey(client.WithReserve(ctx), t, m, i)
	}
	alarm.Action = pb.AlarmRequest_DEACTIVATE
	_, err = s.maint.Alarm(ctx, alarm)
	require.NoError(t, err)
}

// Quotas begin when the last member is upgraded. Until then the log holds nothing that an old member cannot apply.
func TestQuotasAfterARollingUpgrade(t *testing.T) {
	released, current := aroundQuotas(t)
	t.Parallel()
	c := released.start(t, harness.Config{Members: 3})
	load := startUpgradeLoad(t, c)
	reasons := []string{needsRelease, needsRelease, needsRelease}
	for i, m := range c.Members {
		lead(t, current, c, 1) // an old leader twice, then a new one
		load.progress(t)
		requireNoQuotas(t, c, reasons...)
		writeFromReserve(t, c)
		current.replace(t, m)
		reasons[i] = needsVersion
	}
	setShopQuotas(t, c.Members[0])
	requireFullShop(t, c, 3)
	putShopKey(client.WithReserve(interoptest.Context(t)), t, c.Members[0], 3)
	requireFullShop(t, c, 4)
	load.progress(t)
	load.verify(t, c)
}

// With --max-cluster-version=4 an upgraded cluster has no quotas, and goes back member by member.
func TestPinnedClusterRefusesQuotasAndRollsBack(t *testing.T) {
	released, current := aroundQuotas(t)
	t.Parallel()
	c := released.start(t, harness.Config{Members: 3})
	load := startUpgradeLoad(t, c)
	for _, m := range c.Members {
		m.AddFlags("--max-cluster-version=4")
		current.replace(t, m)
		load.progress(t)
	}
	reasons := []string{needsVersion, needsVersion, needsVersion}
	for i, m := range c.Members {
		requireNoQuotas(t, c, reasons...)
		writeFromReserve(t, c)
		released.replace(t, m)
		reasons[i] = needsRelease
		load.progress(t)
	}
	load.verify(t, c)
}

// The old release ignores a snapshot's quotas, and so do new members beside it. They apply again after the next upgrade.
func TestRollbackThroughASnapshotWithQuotas(t *testing.T) {
	released, current := aroundQuotas(t)
	t.Parallel()
	for name, founders := range map[string][]program{
		"old founders":   {released, released, released},
		"mixed founders": {current, released, released}, // a majority of new ones would not wait for the old one
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := interoptest.Context(t)
			c := current.start(t, harness.Config{Members: 3})
			setShopQuotas(t, c.Members[0])
			putShopKey(ctx, t, c.Members[0], 0)
			requireFullShop(t, c, 1)
			current.restoreAs(t, c, founders)
			putShopKey(ctx, t, c.Members[0], 1)

			load := startUpgradeLoad(t, c)
			current.replace(t, c.Members[0])
			current.replace(t, c.Members[1])
			lead(t, current, c, 0)
			requireNoQuotas(t, c, needsVersion, needsVersion, needsRelease)
			putShopKey(ctx, t, c.Members[0], 2)
			putShopKey(ctx, t, c.Members[2], 3)
			load.progress(t)
			load.stop()
			requireEqualStates(t, c)
			load.verify(t, c)

			current.replace(t, c.Members[2])
			requireFullShop(t, c, 4)
			current.replace(t, c.Members[0])
			requireFullShop(t, c, 4)
		})
	}
}

// restoreAs saves a snapshot, restores it for each member as for a rollback, and starts the members as the given programs.
func (p program) restoreAs(t *testing.T, c *harness.Cluster, founders []program) {
	t.Helper()
	snapshot := filepath.Join(t.TempDir(), "snapshot.db")
	p.run(t, nil, "snapshot", "save", snapshot, "--endpoints="+c.Members[0].ClientURL)
	initial := wipe(t, c)
	for i, m := range c.Members {
		p.run(t, nil, "snapshot", "restore", snapshot, "--bump-revision=0", "--name="+m.Name, "--data-dir="+m.DataDir,
			"--initial-cluster="+initial, "--initial-advertise-peer-urls="+m.PeerURL)
		m.SetBinary(string(founders[i]))
	}
	startAll(t, c)
}

// requireEqualStates waits until a leader has compared all members' fingerprints, and checks that none differed.
func requireEqualStates(t *testing.T, c *harness.Cluster) {
	t.Helper()
	compared := regexp.MustCompile(`(?m)^latchkey_comparisons_total [1-9]`)
	eventually(t, func(ctx context.Context) error {
		for _, m := range c.Members {
			if compared.MatchString(scrape(ctx, t, m)) {
				require.NotContains(t, m.Output(), "member data differs")
				return nil
			}
		}
		return errors.New("the members were not compared")
	})
}

func scrape(ctx context.Context, t *testing.T, m *harness.Member) string {
	t.Helper()
	return fetch(ctx, t, m.ClientURL+"/metrics")
}

func fetch(ctx context.Context, t *testing.T, url string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	require.NoError(t, err)
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return string(body)
}

// etcd runs on a snapshot that has quotas, and ignores them. They apply again when its own snapshot is restored.
func TestMigrateWithQuotasToEtcdAndBack(t *testing.T) {
	t.Parallel()
	ctx := interoptest.Context(t)
	latchkey := startSide(t, string(harness.Latchkey), 1)
	member := latchkey.cluster.Members[0]
	setShopQuotas(t, member)
	putShopKey(ctx, t, member, 0)
	requireFullShop(t, latchkey.cluster, 1)
	file := filepath.Join(t.TempDir(), "latchkey.db")
	interoptest.Run(t, harness.ToolLatchkey, "snapshot", "save", file, "--endpoints="+member.ClientURL)
	sameStatus(t, file)

	etcd := etcdRestore(t, file)
	stored, err := etcd.kv.Range(ctx, everything(0))
	require.NoError(t, err)
	require.Len(t, stored.Kvs, 1)
	requireNoQuotas(t, etcd.cluster, needsRelease)
	putShopKey(ctx, t, etcd.cluster.Members[0], 1)

	back := filepath.Join(t.TempDir(), "etcd.db")
	interoptest.Run(t, harness.ToolEtcdctl, "snapshot", "save", back, "--endpoints="+etcd.cluster.Members[0].ClientURL)
	data := t.TempDir()
	interoptest.Run(t, harness.ToolLatchkey, "snapshot", "restore", back, "--name=m0", "--data-dir="+filepath.Join(data, "m0"))
	requireFullShop(t, startAt(t, harness.Latchkey, data).cluster, 2)
}
