package locktest

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// All who read are asked, and so is a writer, whose transactions go on to be
// executed; each can be broken.
func testOperateRWLock(t *testing.T, h *harness) {
	operator := h.NewClient(client.Config{})
	one, err := h.rw(lock.WithOwner("one")).RLock(h.Ctx)
	require.NoError(t, err)
	two, err := h.rw(lock.WithOwner("two")).RLock(h.Ctx)
	require.NoError(t, err)
	waits := h.wlock(h.rw(), 3)
	heard := one.ReleaseRequested() // before somebody asks; the other one looks afterwards
	want := lock.Request{By: "me", Reason: "upgrade"}
	require.NoError(t, lock.RequestRelease(h.Ctx, operator, "job", want))
	require.Equal(t, want, conformance.Receive(h.Env, heard))
	require.Equal(t, want, conformance.Receive(h.Env, two.ReleaseRequested()))
	info, err := lock.Inspect(h.Ctx, operator, "job")
	require.NoError(t, err)
	require.Len(t, info.Holders, 2)
	require.Equal(t, &want, info.Holders[1].Request)
	require.Nil(t, info.Waiters[0].Request)
	gone(h, one, two)
	writer := waits.MustSucceed()
	h.AwaitKeys("job.req/", 0)
	require.Empty(t, writer.ReleaseRequested(), "the request was not for it")

	require.NoError(t, lock.RequestRelease(h.Ctx, operator, "job", want))
	require.Equal(t, want, conformance.Receive(h.Env, writer.ReleaseRequested()))
	_, err = writer.Txn().Then(client.OpPut("written", nil)).Commit(h.Ctx)
	require.NoError(t, err, "that it was asked does not end it")
	next := h.wlock(h.rw(), 2)
	require.NoError(t, lock.Break(h.Ctx, operator, "job", writer.Token(), lock.AtOnce()))
	gone(h, next.MustSucceed())
	<-writer.Context().Done()
	require.ErrorIs(t, writer.Release(h.Ctx), lock.ErrBroken)
	h.AwaitKeys("job.req/", 0)
	h.AwaitKeys("job/", 0)
	require.ErrorIs(t, lock.RequestRelease(h.Ctx, operator, "job", want), lock.ErrNotHeld)

	// A key as etcd's recipe makes it can be broken, but not asked.
	res, err := h.Client.Put(h.Ctx, "job/write/694d9a1c", nil, client.WithLease(h.NewSession(h.Client).ID()))
	require.NoError(t, err)
	require.ErrorIs(t, lock.RequestRelease(h.Ctx, operator, "job", want), lock.ErrUnreachable)
	info, err = lock.Inspect(h.Ctx, operator, "job")
	require.NoError(t, err)
	require.EqualValues(t, res.Revision, info.Holders[0].Token)
	require.NoError(t, lock.Break(h.Ctx, operator, "job", info.Holders[0].Token))
	h.AwaitKeys("job/", 0)
}

// All who have permits are asked, and each can lose them.
func testOperateSemaphore(t *testing.T, h *harness) {
	operator := h.NewClient(client.Config{})
	one, two := h.permits(h.sem(2), 1), h.permits(h.sem(2), 1)
	waits := h.want(h.sem(2), 1, 1)
	want := lock.Request{By: "me", Reason: "upgrade"}
	require.NoError(t, lock.RequestRelease(h.Ctx, operator, "job", want))
	require.Equal(t, want, conformance.Receive(h.Env, one.ReleaseRequested()))
	require.Equal(t, want, conformance.Receive(h.Env, two.ReleaseRequested()))
	waits.MustBePending()
	info, err := lock.Inspect(h.Ctx, operator, "job")
	require.NoError(t, err)
	require.Len(t, info.Holders, 2)
	require.Equal(t, &want, info.Holders[0].Request)

	require.NoError(t, lock.Break(h.Ctx, operator, "job", info.Holders[0].Token))
	next := waits.MustSucceed()
	<-one.Context().Done()
	require.ErrorIs(t, one.Release(h.Ctx), lock.ErrBroken)
	gone(h, two, next)
	h.AwaitKeys("job/", 0)
}

// Of more contenders than Inspect reads, those are missing that came last, and not the
// holder: whoever is asked for a release has the lock.
func testRWInspectMany(t *testing.T, h *harness) {
	holder, err := h.rw(lock.WithOwner("holder")).Lock(h.Ctx)
	require.NoError(t, err)
	const batches, each = 101, 100
	lease := client.WithLease(h.NewSession(h.Client).ID())
	for i := range batches {
		puts := make([]client.Op, each)
		for j := range puts {
			puts[j] = client.OpPut(fmt.Sprintf("job/write/1.%d", i*each+j), nil, lease)
		}
		_, err := h.Client.Txn().Then(puts...).Commit(h.Ctx)
		require.NoError(t, err)
	}
	info, err := lock.Inspect(h.Ctx, h.Client, "job")
	require.NoError(t, err)
	require.True(t, info.More)
	require.Len(t, info.Holders, 1)
	require.Equal(t, "holder", info.Holders[0].Owner)
	require.NoError(t, holder.Release(h.Ctx))
}
