//go:build integration

package server_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestClientKnowsWhatAdmissionRefused(t *testing.T) {
	cluster := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.Limits.ResponseBytes, c.MaxTxnOps = 8<<20, 1<<20 }))
	ctx, c, member := testContext(t), cluster.Client(), cluster.Member(0)
	fill := c.Txn()
	for i := range 3000 {
		fill.Then(client.OpPut(fmt.Sprint("k/", i), nil))
	}
	_, err := fill.Commit(ctx)
	require.NoError(t, err)
	write := client.OpPut("written", nil)

	costly := slices.Repeat([]client.Compare{client.ModRevision("k/", client.Prefix()).Greater(0)}, 1500)
	_, err = c.Txn().If(costly...).Then(write).Commit(ctx)
	requireNotApplied(t, err, client.ErrTooManyOps)
	_, err = c.Txn().Then(write).Else(slices.Repeat([]client.Op{client.OpTxn(nil, nil, nil)}, 100_000)...).Commit(ctx)
	requireNotApplied(t, err, client.ErrTooLarge)

	// The refusals above are slow under the race detector, and a client that has missed a health check meanwhile cannot
	// verify a new connection while the store is locked. So the burst has its own time, and a client that has just written.
	ctx = testContext(t)
	_, err = c.Put(ctx, "k/0", nil)
	require.NoError(t, err)

	// Writes that cannot be applied hold the memory of the clients' calls.
	var burst sync.WaitGroup
	value := make([]byte, 60<<10)
	outcomes := make(chan error, 200)
	server.DuringApply(member, func() {
		for i := range cap(outcomes) {
			burst.Go(func() {
				_, err := c.Put(ctx, fmt.Sprint("large/", i), value)
				outcomes <- err
			})
		}
		refused := server.BudgetStats(member).Refusals
		until(t, ctx, "a refusal", func() bool { return server.BudgetStats(member).Refusals > refused+10 })
	})
	burst.Wait()
	for range cap(outcomes) {
		require.NoError(t, <-outcomes, "the client tries again")
	}
	written, err := dial(t, cluster.Endpoints()[0]).Range(ctx, &pb.RangeRequest{Key: []byte("l"), RangeEnd: []byte("x"), KeysOnly: true})
	require.NoError(t, err)
	require.Len(t, written.Kvs, cap(outcomes))
	for _, kv := range written.Kvs {
		require.EqualValues(t, 1, kv.Version, "a refused write had no effect")
	}
	until(t, ctx, "all is returned", func() bool {
		held := server.BudgetStats(member)
		return held.CallBytes == 0 && held.Work == 0
	})
}

func requireNotApplied(t *testing.T, err, kind error) {
	t.Helper()
	require.ErrorIs(t, err, kind)
	require.NotErrorIs(t, err, client.ErrUncertain)
}
