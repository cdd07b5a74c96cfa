package locktest

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// delayOver ends the delay as its end would, so that no test waits for it.
func (h *harness) delayOver(name string) {
	h.T.Helper()
	kv, err := h.Client.GetOne(h.Ctx, name+".delay")
	require.NoError(h.T, err)
	require.NoError(h.T, h.Client.Revoke(h.Ctx, kv.Lease))
}

// restart makes the delay's key look as if another process had written it.
func (h *harness) restart() {
	h.T.Helper()
	kv, err := h.Client.GetOne(h.Ctx, "job.delay")
	require.NoError(h.T, err)
	h.Put(kv.Key, strings.ReplaceAll(string(kv.Value), lock.ProcessID(), "former"), client.KeepLease())
}

// A process that has lost its session has not restarted: its stale holder may still be at work.
func testDelaySameProcess(t *testing.T, h *harness) {
	opts := []lock.Option{lock.WithDelay(time.Minute), lock.WithOwner("worker-7")}
	s := h.NewSession(h.Client)
	h.acquire(lock.New(h.Client, "job", append(opts, lock.WithSession(s))...))
	require.NoError(t, h.Client.Revoke(h.Ctx, s.ID()))
	l := lock.New(h.NewClient(client.Config{}), "job", opts...)
	require.ErrorIs(t, second(l.TryAcquire(h.Ctx)), lock.ErrHeld)
	waiter := h.start(h.Ctx, l)
	h.AwaitKeys("job/", 1)
	waiter.MustBePending()
	h.delayOver("job")
	h.release(waiter.MustSucceed())
}

// A holder that ends without a release keeps the lock from all others for the
// delay, by the server's clock.
func testDelayUnclean(t *testing.T, h *harness) {
	const delay = 30 * time.Second
	c := h.NewClient(client.Config{})
	s := h.NewSession(c)
	held := h.acquire(lock.New(c, "job", lock.WithDelay(delay), lock.WithSession(s)))
	kv, err := h.Client.GetOne(h.Ctx, "job.delay")
	require.NoError(t, err)
	var mark struct{ Token fence.Token }
	require.NoError(t, json.Unmarshal(kv.Value, &mark))
	require.Equal(t, held.Token(), mark.Token)
	info, err := h.Client.TimeToLive(h.Ctx, kv.Lease)
	require.NoError(t, err)
	require.Greater(t, info.Granted, s.TTL()+delay, "even if the session was renewed later than the mark")
	require.LessOrEqual(t, info.Granted, 2*s.TTL()+delay)

	l := lock.New(h.Client, "job", lock.WithDelay(delay))
	waiter := h.start(h.Ctx, l)
	h.AwaitKeys("job/", 2)
	require.NoError(t, h.Client.Revoke(h.Ctx, s.ID()), "as if the process had died")
	h.AwaitKeys("job/", 1)
	require.ErrorIs(t, h.AwaitDone(held.Context()), lock.ErrLost)
	require.ErrorIs(t, held.Release(h.Ctx), lock.ErrLost)
	_, err = lock.New(h.NewClient(client.Config{}), "job", lock.WithDelay(delay)).TryAcquire(h.Ctx)
	require.ErrorIs(t, err, lock.ErrHeld)
	waiter.MustBePending()
	h.delayOver("job")
	h.release(waiter.MustSucceed())
	h.AwaitKeys("job.", 0)
	h.release(h.acquire(lock.New(h.Client, "job")))
}

// Nobody waits any more: it is the server that keeps the lock from the next one.
func testDelayTry(t *testing.T, h *harness) {
	l := lock.New(h.Client, "job", lock.WithDelay(30*time.Second))
	held, err := l.TryAcquire(h.Ctx)
	require.NoError(t, err)
	require.NoError(t, lock.Break(h.Ctx, h.Client, "job", held.Token()))
	require.ErrorIs(t, h.AwaitDone(held.Context()), lock.ErrBroken)
	require.ErrorIs(t, held.Release(h.Ctx), lock.ErrBroken)
	_, err = l.TryAcquire(h.Ctx)
	var refused *lock.HeldError
	require.ErrorAs(t, err, &refused)
	require.True(t, refused.Delayed)
	require.Equal(t, "job", refused.Name)
	h.AwaitKeys("job/", 0)
	_, err = h.Client.Put(h.Ctx, "job/nested/f1", nil)
	require.NoError(t, err)
	_, err = l.TryAcquire(h.Ctx)
	require.ErrorAs(t, err, &refused)
	require.True(t, refused.Delayed)
	h.delayOver("job")
	held, err = l.TryAcquire(h.Ctx)
	require.NoError(t, err)
	h.release(held)
	h.AwaitKeys("job", 1)
}

// After a release there is no delay, and neither mark nor lease is left, however
// many answers get lost.
func testDelayClean(t *testing.T, h *harness) {
	for k := 0; ; k++ {
		before, err := h.Client.Leases(h.Ctx)
		require.NoError(t, err)
		lost := false
		var w clienttest.Wire
		w.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
			if c.N != k {
				return clienttest.Arrives
			}
			lost = true
			return clienttest.AnswerDropped
		})
		c := h.NewClient(w.Config())
		l := lock.New(c, "job", lock.WithDelay(30*time.Second))
		held := h.acquire(l)
		h.AwaitKeys("job.delay", 1)
		h.release(held)
		h.AwaitKeys("job", 0)
		held, err = l.TryAcquire(h.Ctx)
		require.NoError(t, err)
		h.release(held)
		h.AwaitKeys("job", 0)
		require.NoError(t, c.Close())
		if k == 0 {
			after, err := h.Client.Leases(h.Ctx)
			require.NoError(t, err)
			require.LessOrEqual(t, len(after), len(before)+3, "the session's, and at most two whose end was cut off")
		}
		if k > 0 && !lost {
			t.Logf("%d requests", k-1)
			require.Greater(t, k, 8)
			return
		}
	}
}

// A waiter that leaves does not take the mark of a holder along.
func testDelayWaiterLeaves(t *testing.T, h *harness) {
	l := lock.New(h.Client, "job", lock.WithDelay(30*time.Second))
	held := h.acquire(l)
	ctx, cancel := context.WithCancel(h.Ctx)
	waiter := h.start(ctx, lock.New(h.NewClient(client.Config{}), "job", lock.WithDelay(30*time.Second)))
	h.AwaitKeys("job/", 2)
	cancel()
	require.ErrorIs(t, waiter.MustFail(), context.Canceled)
	h.AwaitKeys("job/", 1)
	h.AwaitKeys("job.delay", 1)
	h.release(held)
}

// Who says who he is does not wait for himself, once his earlier life's lease is
// gone. (Consul 430: a restarted holder waits like everybody else.)
func testDelaySameOwner(t *testing.T, h *harness) {
	const delay = 30 * time.Second
	start := func(owner string) (*client.Session, *lock.Lock) {
		s := h.NewSession(h.Client)
		return s, lock.New(h.Client, "job", lock.WithDelay(delay), lock.WithOwner(owner), lock.WithSession(s))
	}
	session, first := start("worker-7")
	held := h.acquire(first)
	require.NoError(t, lock.Break(h.Ctx, h.Client, "job", held.Token(), lock.AtOnce()))
	require.ErrorIs(t, h.AwaitDone(held.Context()), lock.ErrBroken)
	h.restart()
	_, again := start("worker-7")
	_, err := again.TryAcquire(h.Ctx)
	require.ErrorIs(t, err, lock.ErrHeld, "the lease lives, so the earlier life may")
	require.NoError(t, h.Client.Revoke(h.Ctx, session.ID()))
	_, other := start("worker-8")
	_, err = other.TryAcquire(h.Ctx)
	require.ErrorIs(t, err, lock.ErrHeld)
	held, err = again.TryAcquire(h.Ctx)
	require.NoError(t, err)
	h.release(held)
	h.AwaitKeys("job", 0)
}

// The question whether the lease of one's earlier life is gone gets no answer in time: it is
// asked again, as everything is that somebody who waits needs to know.
func testDelaySameOwnerUnanswered(t *testing.T, h *harness) {
	start := func(c *client.Client) (*client.Session, *lock.Lock) {
		s := h.NewSession(c)
		return s, lock.New(c, "job", lock.WithDelay(30*time.Second), lock.WithOwner("worker-7"), lock.WithSession(s))
	}
	session, first := start(h.Client)
	held := h.acquire(first)
	require.NoError(t, h.Client.Revoke(h.Ctx, session.ID()))
	require.ErrorIs(t, h.AwaitDone(held.Context()), lock.ErrLost)
	h.restart()
	asked := 0
	var w clienttest.Wire
	w.Before(func(ctx context.Context, c *clienttest.Call) clienttest.Fate {
		if _, asks := c.Req.(*pb.LeaseTimeToLiveRequest); !asks {
			return clienttest.Arrives
		}
		if asked++; asked > 1 {
			return clienttest.Arrives
		}
		<-ctx.Done()
		return clienttest.RequestLost
	})
	cfg := w.Config()
	cfg.RequestTimeout = 250 * time.Millisecond
	_, again := start(h.NewClient(cfg))
	held, err := again.Acquire(context.WithoutCancel(h.Ctx)) // without a deadline, the timeout counts
	require.NoError(t, err)
	require.GreaterOrEqual(t, asked, 2, "a slow response times out too")
	h.release(held)
	h.AwaitKeys("job", 0)
}
