package locktest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// The holder is asked, others see the request, and nothing is taken from it: not
// its place, its token, nor what it said about itself.
func testRequestRelease(t *testing.T, h *harness) {
	operator := h.NewClient(client.Config{})
	require.ErrorIs(t, lock.RequestRelease(h.Ctx, operator, "job", lock.Request{}), lock.ErrNotHeld)
	held := h.acquire(lock.New(h.Client, "job", lock.WithOwner("holder"), lock.WithInfo("nightly")))
	waiter := h.start(h.Ctx, lock.New(h.NewClient(client.Config{}), "job"))
	h.AwaitKeys("job/", 2)
	want := lock.Request{By: "operator", Reason: "upgrade"}
	require.NoError(t, lock.RequestRelease(h.Ctx, operator, "job", want))
	require.Equal(t, want, conformance.Receive(h.Env, held.ReleaseRequested()))
	info, err := lock.Inspect(h.Ctx, operator, "job")
	require.NoError(t, err)
	require.Equal(t, lock.Contender{
		Key: held.Key(), Lease: info.Holders[0].Lease, Token: held.Token(), Owner: "holder", Info: "nightly", Request: &want,
		Since: info.Holders[0].Since,
	}, info.Holders[0])
	require.NotZero(t, info.Holders[0].Since, "a request keeps the time")
	require.NoError(t, held.Check(h.Ctx))
	waiter.MustBePending()

	// Only the latest counts, and by default it tells who asks.
	require.NoError(t, lock.RequestRelease(h.Ctx, operator, "job", lock.Request{Reason: strings.Repeat("x", 1000)}))
	last := conformance.Receive(h.Env, held.ReleaseRequested())
	require.NotEmpty(t, last.By)
	require.Len(t, last.Reason, 256)
	h.release(held)
	next := waiter.MustSucceed()
	require.Empty(t, next.ReleaseRequested(), "the request was not for it")
	h.release(next)
}

// A holder that is broken learns by whom; the next one has the lock when it has released it.
func testBreak(t *testing.T, h *harness) {
	operator := h.NewClient(client.Config{})
	held := h.acquire(lock.New(h.Client, "job"))
	middle := h.start(h.Ctx, lock.New(h.NewClient(client.Config{}), "job"))
	kvs := h.AwaitKeys("job/", 2)
	last := h.start(h.Ctx, lock.New(h.NewClient(client.Config{}), "job"))
	h.AwaitKeys("job/", 3)

	info, err := lock.Inspect(h.Ctx, operator, "job")
	require.NoError(t, err)
	require.Equal(t, kvs[1].Key, info.Waiters[0].Key)
	require.NoError(t, lock.Break(h.Ctx, operator, "job", info.Waiters[0].Token))
	err = middle.MustFail()
	require.ErrorIs(t, err, lock.ErrLost)
	require.True(t, held.Valid())
	last.MustBePending()

	breaking := conformance.Start(h.Env, func() (any, error) { return nil, lock.Break(h.Ctx, operator, "job", held.Token()) })
	cause := h.AwaitDone(held.Context())
	require.ErrorIs(t, cause, lock.ErrLost)
	require.ErrorIs(t, cause, lock.ErrBroken)
	require.ErrorContains(t, cause, "by ")
	last.MustBePending()
	require.ErrorIs(t, held.Release(h.Ctx), lock.ErrBroken)
	breaking.MustSucceed()
	next := last.MustSucceed()
	require.Greater(t, next.Token(), held.Token())
	require.ErrorIs(t, lock.Break(h.Ctx, operator, "job", held.Token()), lock.ErrNotHeld)
	require.True(t, next.Valid(), "a token is broken, not whoever holds the lock")
	h.release(next)
	require.ErrorIs(t, lock.Break(h.Ctx, operator, "a//b", 1), lock.ErrName)
}

// Clients of etcd can be broken, but not asked.
func testOperateOnForeignKey(t *testing.T, h *harness) {
	lease, err := h.Client.Grant(h.Ctx, time.Minute)
	require.NoError(t, err)
	_, err = h.Client.Put(h.Ctx, "job/"+lease.ID.String(), nil, client.WithLease(lease.ID))
	require.NoError(t, err)
	require.ErrorIs(t, lock.RequestRelease(h.Ctx, h.Client, "job", lock.Request{}), lock.ErrUnreachable)
	kvs := h.AwaitKeys("job/", 1)
	require.Empty(t, kvs[0].Value)
	info, err := lock.Inspect(h.Ctx, h.Client, "job")
	require.NoError(t, err)
	require.NoError(t, lock.Break(h.Ctx, h.Client, "job", info.Holders[0].Token))
	h.AwaitKeys("job/", 0)
	require.NoError(t, h.Client.Revoke(h.Ctx, lease.ID))
}

// Somebody takes the key off its lease: it would outlive the session. The holder
// learns of it, and the key goes.
func testDetached(t *testing.T, h *harness) {
	held := h.acquire(lock.New(h.Client, "job"))
	_, err := h.Client.Put(h.Ctx, held.Key(), []byte("mine"))
	require.NoError(t, err)
	require.Equal(t, lock.ErrDetached, lostReason(t, h.AwaitDone(held.Context())))
	h.AwaitKeys("job/", 0)
}

func testWatchInfo(t *testing.T, h *harness) {
	ctx, cancel := context.WithCancel(h.Ctx)
	defer cancel()
	infos := make(chan lock.Info)
	go func() {
		defer close(infos)
		for info, err := range lock.Watch(ctx, h.NewClient(client.Config{}), "job") {
			if err != nil {
				return
			}
			infos <- info
		}
	}()
	until := func(ok func(lock.Info) bool) lock.Info {
		t.Helper()
		for info := range infos {
			if ok(info) {
				return info
			}
		}
		t.Fatal("the watch ended")
		panic("unreachable")
	}
	until(func(i lock.Info) bool { return len(i.Holders) == 0 })
	first := h.acquire(lock.New(h.Client, "job"))
	until(func(i lock.Info) bool { return len(i.Holders) == 1 && i.Holders[0].Key == first.Key() })
	waiter := h.start(h.Ctx, lock.New(h.NewClient(client.Config{}), "job"))
	info := until(func(i lock.Info) bool { return len(i.Waiters) == 1 })
	h.Compact()
	require.NoError(t, lock.RequestRelease(h.Ctx, h.Client, "job", lock.Request{By: "me"}))
	until(func(i lock.Info) bool { return i.Holders[0].Request != nil })
	h.release(first)
	until(func(i lock.Info) bool {
		return len(i.Holders) == 1 && i.Holders[0].Token == info.Waiters[0].Token && len(i.Waiters) == 0
	})
	h.release(waiter.MustSucceed())
	until(func(i lock.Info) bool { return len(i.Holders) == 0 })
	cancel()
	for range infos { // until the loop has ended
	}
	for _, err := range lock.Watch(h.Ctx, h.Client, "a//b") {
		require.ErrorIs(t, err, lock.ErrName)
	}
}

func testList(t *testing.T, h *harness) {
	other := h.NewClient(client.Config{})
	set, err := lock.AcquireAll(h.Ctx, h.Client, []string{"x/a", "x/a/b", "x/c", "y"})
	require.NoError(t, err)
	_, err = h.Client.Put(h.Ctx, "x/c/settings", []byte("1"))
	require.NoError(t, err)
	_, err = h.Client.Put(h.Ctx, "x/77", []byte("hexadecimal, without a lease"))
	require.NoError(t, err)
	waiter := h.start(h.Ctx, lock.New(other, "x/a"))
	h.AwaitKeys("x/a/", 3)
	var names []string
	for info, err := range lock.List(h.Ctx, other, "x/") {
		require.NoError(t, err)
		names = append(names, info.Name)
		require.Len(t, info.Holders, 1)
		require.Equal(t, set.Token(), info.Holders[0].Token)
		if info.Name == "x/a" {
			require.Len(t, info.Waiters, 1)
		}
	}
	require.Equal(t, []string{"x/a", "x/a/b", "x/c"}, names)
	n := 0
	for _, err := range lock.List(h.Ctx, other, "") {
		require.NoError(t, err)
		n++
	}
	require.Equal(t, 4, n)
	require.NoError(t, set.Release(h.Ctx))
	h.release(waiter.MustSucceed())
}
