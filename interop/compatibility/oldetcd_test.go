package compatibility_test

import (
	"context"
	"errors"
	"flag"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

var oldEtcd = flag.String("old-etcd", "", "the `program` of the oldest supported etcd, 3.4, such as that of Debian 12's etcd-server")

// failingReads are the cases in which a write depends on a read that fails. etcd before 3.7 executes a transaction's reads
// only on the member that serves the client, so only that member would refuse the write.
var failingReads = []suite{
	{"publish after a compaction", publishAfterACompaction},
	{"transaction with a compacted read", writeWithACompactedRead},
	{"rate with a role for one key", takePermitsWithoutClaims},
}

// TestOldEtcd is TestOurs on three members of the oldest etcd that the recipes support. Afterwards the members must have
// the same data.
func TestOldEtcd(t *testing.T) {
	if *oldEtcd == "" {
		testrun.Missing(t, errors.New("needs -old-etcd; .ci/run oldetcd fetches one"))
	}
	t.Parallel()
	for _, s := range slices.Concat(failingReads, suites) {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			config := harness.Config{Kind: harness.Etcd, Binary: *oldEtcd, Members: 3, Flags: []string{"--bcrypt-cost=4"}}
			c, err := harness.Start(interoptest.Context(t), config)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, c.Close()) })
			// Cleanups run in reverse order, and only after the suite's parallel cases have ended.
			t.Cleanup(func() { requireEqualMembers(t, c.Endpoints()) })
			s.run(t, c.Endpoints())
		})
	}
}

// requireEqualMembers compares the members' hashes at a revision that all of them have applied.
func requireEqualMembers(t *testing.T, endpoints []string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), interoptest.Timeout)
	defer cancel()
	last, err := clientOf(t, client.Config{Endpoints: endpoints[:1]}).Put(ctx, "last", nil)
	require.NoError(t, err)
	hashes := map[uint32][]string{}
	for _, endpoint := range endpoints {
		member := clientOf(t, client.Config{Endpoints: []string{endpoint}})
		kv, err := member.GetOne(ctx, "last")
		require.NoError(t, err)
		require.Equal(t, last.Revision, kv.ModRevision, "the revision of the last write at %s", endpoint)
		hash, err := member.HashKV(ctx, endpoint, last.Revision)
		require.NoError(t, err)
		hashes[hash.Hash] = append(hashes[hash.Hash], endpoint)
	}
	require.Len(t, hashes, 1, "the members' hashes")
}

func clientOf(t *testing.T, config client.Config) *client.Client {
	c, err := client.New(config)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// compactAll writes a key, and discards the history before that write.
func compactAll(ctx context.Context, t *testing.T, c *client.Client) {
	written, err := c.Put(ctx, "other", nil)
	require.NoError(t, err)
	require.NoError(t, c.Compact(ctx, written.Revision))
}

func publishAfterACompaction(t *testing.T, endpoints []string) {
	ctx := interoptest.Context(t)
	operator := clientOf(t, client.Config{Endpoints: endpoints})
	orders, err := pubsub.Open[string](ctx, clientOf(t, client.Config{Endpoints: endpoints}), "orders", pubsub.MaxAge(time.Hour))
	require.NoError(t, err)
	compactAll(ctx, t, operator)
	_, err = orders.Publish(ctx, "once")
	require.NoError(t, err)
	var stored []string
	for m, err := range orders.Retained(ctx, pubsub.Earliest()) {
		require.NoError(t, err)
		stored = append(stored, m.Value)
	}
	require.Equal(t, []string{"once"}, stored)
}

func writeWithACompactedRead(t *testing.T, endpoints []string) {
	ctx := interoptest.Context(t)
	c := clientOf(t, client.Config{Endpoints: endpoints})
	old, err := c.Put(ctx, "k", nil)
	require.NoError(t, err)
	compactAll(ctx, t, c)
	_, err = c.Txn().Then(client.OpPut("copy", nil), client.OpGet("k", client.AtRevision(old.Revision))).Commit(ctx)
	require.ErrorIs(t, err, client.ErrCompacted)
}

// takePermitsWithoutClaims has a role for the bucket alone, so that the swap that reads its claims is denied.
func takePermitsWithoutClaims(t *testing.T, endpoints []string) {
	ctx := interoptest.Context(t)
	admin := clientOf(t, client.Config{Endpoints: endpoints})
	for _, name := range []string{"root", "worker"} {
		require.NoError(t, admin.AddUser(ctx, name, "secret"))
		require.NoError(t, admin.AddRole(ctx, name))
		require.NoError(t, admin.GrantRole(ctx, name, name))
	}
	require.NoError(t, admin.GrantPermission(ctx, "worker", client.ReadWrite, rateBucketKey))
	require.NoError(t, admin.EnableAuth(ctx))

	var denied atomic.Bool
	config := conformance.Intercept(func(_ context.Context, req, _ any, send func() error) error {
		err := send()
		if isSwap(req) && status.Code(err) == codes.PermissionDenied {
			denied.Store(true)
		}
		return err
	})
	config.Endpoints = endpoints
	config.Username = "worker"
	config.Password = "secret"
	require.NoError(t, stockLimiter(clientOf(t, config)).Wait(ctx, rateKey))
	require.True(t, denied.Load(), "the client has not tried to read the claims")
	root := clientOf(t, client.Config{Endpoints: endpoints, Username: "root", Password: "secret"})
	require.NoError(t, root.DisableAuth(ctx))
}
