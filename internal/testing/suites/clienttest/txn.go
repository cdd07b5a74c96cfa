package clienttest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
)

func testCompares(t *testing.T, h *harness) {
	lease, err := h.Client.Grant(h.Ctx, caseTimeout)
	require.NoError(t, err)
	defer func() { require.NoError(t, h.Client.Revoke(h.Ctx, lease.ID)) }()
	ra := h.Put("a/1", "x")
	rb := h.Put("a/2", "y", client.WithLease(lease.ID))
	over := client.Prefix()
	for _, c := range []struct {
		name string
		cmp  client.Compare
		want bool
	}{
		{"mod =", client.ModRevision("a/1").Equal(ra), true},
		{"mod !=", client.ModRevision("a/1").NotEqual(ra), false},
		{"mod <", client.ModRevision("a/1").Less(ra + 1), true},
		{"mod >", client.ModRevision("a/1").Greater(ra), false},
		{"create =", client.CreateRevision("a/2").Equal(rb), true},
		{"version =", client.Version("a/2").Equal(1), true},
		{"value =", client.Value("a/1").Equal([]byte("x")), true},
		{"value <", client.Value("a/1").Less([]byte("x")), false},
		{"value of nothing", client.Value("none").NotEqual([]byte("x")), false},
		{"lease =", client.Lease("a/2").Equal(lease.ID), true},
		{"lease none", client.Lease("a/1").Equal(0), true},
		{"exists", client.Exists("a/1"), true},
		{"exists not", client.Exists("none"), false},
		{"missing", client.Missing("none"), true},
		{"missing not", client.Missing("a/1"), false},
		{"range all", client.ModRevision("a/", over).Less(rb + 1), true},
		{"range not all", client.ModRevision("a/", over).Less(rb), false},
		{"range empty", client.Missing("b/", over), true},
		{"range not empty", client.Missing("a/", over), false},
	} {
		res, err := h.Client.Txn().If(c.cmp).Commit(h.Ctx)
		require.NoError(t, err, c.name)
		require.Equal(t, c.want, res.Succeeded, c.name)
		require.Empty(t, res.Results, c.name)
	}
}

func testNested(t *testing.T, h *harness) {
	h.Put("a", "1")
	inner := client.OpTxn([]client.Compare{client.Exists("b")},
		[]client.Op{client.OpGet("b")}, []client.Op{client.OpPut("b", []byte("2")), client.OpGet("b")})
	txn := h.Client.Txn().If(client.Exists("a")).Then(client.OpDelete("a", client.PrevKV()), inner).Else(client.OpGet("a"))
	res, err := txn.Commit(h.Ctx)
	require.NoError(t, err)
	require.True(t, res.Succeeded)
	require.Equal(t, "1", string(res.Results[0].Delete.Prev[0].Value))
	nested := res.Results[1].Txn
	require.False(t, nested.Succeeded)
	require.Equal(t, "2", string(nested.Results[1].Get.KVs[0].Value), "an operation sees those before it")
	require.Equal(t, res.Revision, nested.Results[1].Get.KVs[0].ModRevision)

	res, err = txn.Commit(h.Ctx)
	require.NoError(t, err)
	require.False(t, res.Succeeded)
	require.Empty(t, res.Results[0].Get.KVs)
}

// A write that also reads at a revision returns what it has read, and is refused as a whole if that revision is gone.
func testPastReads(t *testing.T, h *harness) {
	first := h.Put("a", "1")
	h.Put("a", "2")
	past := client.OpGet("a", client.AtRevision(first))
	txn := h.Client.Txn().If(client.Missing("b")).Then(client.OpPut("b", nil), past).Else(past, client.OpDelete("b"))

	res, err := txn.Commit(h.Ctx)
	require.NoError(t, err)
	require.Equal(t, "1", string(res.Results[1].Get.KVs[0].Value))
	res, err = txn.Commit(h.Ctx)
	require.NoError(t, err)
	require.Equal(t, "1", string(res.Results[0].Get.KVs[0].Value))

	h.Compact()
	_, err = txn.Commit(h.Ctx)
	require.ErrorIs(t, err, client.ErrCompacted)
	require.Empty(t, h.keys("b"))
}

// No way to write sends a read at a revision among the top-level operations, where it splits the members of etcd before 3.7.
func testNestedPastReads(t *testing.T, h *harness) {
	first := h.Put("a", "1")
	h.Put("a", "2")
	past := client.OpGet("a", client.AtRevision(first))
	c := h.NewClient(conformance.Intercept(func(_ context.Context, req, _ any, send func() error) error {
		if txn, ok := req.(*pb.TxnRequest); ok {
			for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
				assert.Zero(t, op.GetRequestRange().GetRevision(), "%v", txn)
			}
		}
		return send()
	}))
	_, err := c.Txn().Then(client.OpPut("b", nil), past).Else(past).Commit(h.Ctx)
	require.NoError(t, err)

	for _, guarded := range []bool{false, true} {
		var read, nested *client.Staged
		err := c.Update(h.Ctx, func(tx *client.Tx) error {
			if guarded {
				tx.Require(nil, client.Exists("a"))
			}
			tx.Put("b", nil)
			read = tx.Stage(past)
			nested = tx.Stage(client.OpTxn(nil, []client.Op{past}, nil))
			tx.StageLate(1, func(context.Context, int) ([]client.Compare, []client.Op, error) {
				return nil, []client.Op{past}, nil
			})
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, "1", string(read.Result().Get.KVs[0].Value))
		require.Equal(t, "1", string(nested.Result().Txn.Results[0].Get.KVs[0].Value))
	}
}

func testGuarded(t *testing.T, h *harness) {
	lost := errors.New("lock is lost")
	token := h.Put("lock", "me")
	guard := client.CreateRevision("lock").Equal(token)
	write := func() (*client.TxnResult, error) {
		return h.Client.Guarded(lost, guard).If(client.Missing("a")).
			Then(client.OpPut("a", []byte("1"))).Else(client.OpGet("a")).Commit(h.Ctx)
	}
	res, err := write()
	require.NoError(t, err)
	require.True(t, res.Succeeded)
	require.Equal(t, token+1, res.Revision)
	res, err = write()
	require.NoError(t, err, "that the user's own compare fails does not mean that the lock is lost")
	require.False(t, res.Succeeded)
	require.Equal(t, "1", string(res.Results[0].Get.KVs[0].Value))
	_, err = h.Client.Guarded(lost, guard).Commit(h.Ctx)
	require.NoError(t, err, "a check of the guard alone")

	_, err = h.Client.Delete(h.Ctx, "lock")
	require.NoError(t, err)
	h.Put("lock", "another client")
	_, err = h.Client.Delete(h.Ctx, "a")
	require.NoError(t, err)
	_, err = write()
	require.ErrorIs(t, err, lost)
	require.ErrorIs(t, err, client.ErrGuardFailed)
	require.Equal(t, "", h.Value("a"))
}

func testTxnErrors(t *testing.T, h *harness) {
	_, err := h.Client.Txn().Then(client.OpPut("a", nil), client.OpPut("a", nil)).Commit(h.Ctx)
	require.ErrorIs(t, err, client.ErrDuplicateKey)
	_, err = h.Client.Txn().Then(client.OpPut("a", nil), client.OpDelete("", client.Prefix())).Commit(h.Ctx)
	require.ErrorIs(t, err, client.ErrDuplicateKey)
	_, err = h.Client.Txn().Then(client.OpPut("", nil)).Commit(h.Ctx)
	require.ErrorIs(t, err, client.ErrEmptyKey)
	_, err = h.Client.Txn().If(client.Exists("")).Commit(h.Ctx)
	require.ErrorIs(t, err, client.ErrEmptyKey)
	_, err = h.Client.Txn().Then(client.Op{}).Commit(h.Ctx)
	require.ErrorIs(t, err, client.ErrInvalid)
	_, err = h.Client.Txn().Then(client.OpPut("a", nil, client.WithLease(1))).Commit(h.Ctx)
	require.ErrorIs(t, err, client.ErrLeaseNotFound)
	var many []client.Op
	for i := range 200 {
		many = append(many, client.OpPut(fmt.Sprint(i), nil))
	}
	_, err = h.Client.Txn().Then(many...).Commit(h.Ctx)
	require.ErrorIs(t, err, client.ErrTooManyOps)
	require.NotErrorIs(t, err, client.ErrUncertain)
	require.Equal(t, "", h.keys("", client.Prefix()))
}
