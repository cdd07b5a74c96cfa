package locktest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// Locks on "a" and "a/b" have nothing to do with each other.
func testNested(t *testing.T, h *harness) {
	other := h.NewClient(client.Config{})
	below := h.acquire(lock.New(other, "a/b"))
	above := h.acquire(lock.New(h.Client, "a"))
	_, err := lock.New(other, "a").TryAcquire(h.Ctx)
	require.ErrorIs(t, err, lock.ErrHeld)
	waiter := h.start(h.Ctx, lock.New(other, "a"))
	h.AwaitKeys("a/", 3)
	deeper := h.acquire(lock.New(other, "a/b/c"))
	h.release(below)
	waiter.MustBePending()
	h.release(above)
	h.release(waiter.MustSucceed())

	held, err := lock.New(h.Client, "a").TryAcquire(h.Ctx)
	require.NoError(t, err, "free, whatever is held below")
	h.release(held)
	h.release(deeper)
}

// Nested keys that fill more than one page, before and behind the contenders.
func testManyNested(t *testing.T, h *harness) {
	fill := func(n int) {
		t.Helper()
		for i := range n {
			_, err := h.Client.Put(h.Ctx, fmt.Sprintf("a/b%d/f%d", i, i), nil)
			require.NoError(t, err)
		}
		_, err := h.Client.Delete(h.Ctx, "a/b0/f0")
		require.NoError(t, err)
		_, err = h.Client.Put(h.Ctx, "a/b0/f0", nil)
		require.NoError(t, err)
	}
	fill(40)
	first, err := lock.New(h.Client, "a").TryAcquire(h.Ctx)
	require.NoError(t, err)
	fill(50)
	other := h.NewClient(client.Config{})
	_, err = lock.New(other, "a").TryAcquire(h.Ctx)
	require.ErrorIs(t, err, lock.ErrHeld)
	second := h.start(h.Ctx, lock.New(other, "a"))
	h.Await("a/", func([]client.KV) bool {
		info, err := lock.Inspect(h.Ctx, h.Client, "a")
		require.NoError(t, err)
		return len(info.Waiters) == 1
	})
	second.MustBePending()
	h.release(first)
	h.release(second.MustSucceed())
	h.release(h.acquire(lock.New(h.Client, "a")))
}

// History is compacted while pages of nested keys are read at one revision.
func testNestedCompacted(t *testing.T, h *harness) {
	nest := func() {
		t.Helper()
		for i := range 10 {
			key := fmt.Sprintf("a/b%d/f1", i)
			_, err := h.Client.Delete(h.Ctx, key)
			require.NoError(t, err)
			_, err = h.Client.Put(h.Ctx, key, nil)
			require.NoError(t, err)
		}
	}
	compactions := 0
	var w clienttest.Wire
	w.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
		if r, ok := c.Req.(*pb.RangeRequest); ok && len(r.RangeEnd) > 0 && r.Revision > 0 && compactions < 3 {
			compactions++
			h.Compact()
		}
		return clienttest.Arrives
	})
	c := h.NewClient(w.Config())
	nest()
	held, err := lock.New(c, "a").TryAcquire(h.Ctx)
	require.NoError(t, err)
	require.Equal(t, 3, compactions)
	h.release(held)

	// The holder's key is behind the first page, oldest as well as newest first.
	nest()
	holder := h.acquire(lock.New(h.Client, "a"))
	compactions = 0
	_, err = lock.New(c, "a").TryAcquire(h.Ctx)
	require.ErrorIs(t, err, lock.ErrHeld)
	require.Equal(t, 3, compactions)
	nest()
	compactions = 0
	waiter := h.start(h.Ctx, lock.New(c, "a"))
	h.AwaitKeys("a/", 12)
	waiter.MustBePending()
	h.release(holder)
	h.release(waiter.MustSucceed())
	require.Positive(t, compactions)
}

// TryAcquire sees that all keys are nested, and somebody takes the lock before it
// does.
func testNestedRace(t *testing.T, h *harness) {
	_, err := h.Client.Put(h.Ctx, "a/b/f1", nil)
	require.NoError(t, err)
	var rival *lock.Held
	creates := 0
	var w clienttest.Wire
	w.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
		if c.Puts() {
			if creates++; creates == 2 {
				rival = h.acquire(lock.New(h.Client, "a"))
			}
		}
		return clienttest.Arrives
	})
	_, err = lock.New(h.NewClient(w.Config()), "a").TryAcquire(h.Ctx)
	require.ErrorIs(t, err, lock.ErrHeld)
	require.Equal(t, 2, creates)
	h.release(rival)
}

// invalidNames are refused by every kind of lock.
var invalidNames = []string{"", "a//b", "a//b/", "a/read", "a/read/", "write", "x/g", "x/g//", "d", "d/"}

func testInvalidNames(t *testing.T, h *harness) {
	for _, name := range invalidNames {
		l := lock.New(h.Client, name)
		_, err := l.Acquire(h.Ctx)
		require.ErrorIs(t, err, lock.ErrName, "%q", name)
		require.ErrorContains(t, err, fmt.Sprintf("%q must not", name))
		_, err = l.TryAcquire(h.Ctx)
		require.ErrorIs(t, err, lock.ErrName, "%q", name)
		_, err = lock.Inspect(h.Ctx, h.Client, name)
		require.ErrorIs(t, err, lock.ErrName, "%q", name)
	}
}

// A name that another recipe uses is refused, and nothing is left under it.
func testConflicts(t *testing.T, h *harness) {
	lease := h.NewSession(h.Client).ID()
	for i, c := range []struct{ key, recipe string }{
		{"read/694d9a1c", "read-write lock"},
		{"write/694d9a1c", "read-write lock"},
		{lease.String() + ".1", "semaphore"},
		{"g/1/m/694d9a1c", "barrier"},
		{"d/worker-7", "latch"},
		{"settings", "unknown"},
	} {
		name := fmt.Sprintf("job%d", i)
		_, err := h.Client.Put(h.Ctx, name+"/"+c.key, nil, client.WithLease(lease))
		require.NoError(t, err)
		for what, err := range map[string]error{
			"Acquire":    second(lock.New(h.Client, name).Acquire(h.Ctx)),
			"TryAcquire": second(lock.New(h.Client, name).TryAcquire(h.Ctx)),
		} {
			require.ErrorIs(t, err, lock.ErrConflict, "%s with %s", what, c.key)
			require.ErrorContains(t, err, c.recipe)
		}
		h.AwaitKeys(name+"/", 1)
		info, err := lock.Inspect(h.Ctx, h.Client, name)
		if c.recipe == "read-write lock" || c.recipe == "semaphore" {
			require.NoError(t, err, "an operator need not know what kind of lock it is")
			require.Len(t, info.Holders, 1)
		} else {
			require.ErrorIs(t, err, lock.ErrConflict, c.key)
		}
	}
	// Somebody has put our very key, without our lease.
	s := h.NewSession(h.Client)
	_, err := h.Client.Put(h.Ctx, "mine/"+s.ID().String(), nil)
	require.NoError(t, err)
	_, err = lock.New(h.Client, "mine", lock.WithSession(s)).Acquire(h.Ctx)
	require.ErrorIs(t, err, lock.ErrConflict)
	h.AwaitKeys("mine/", 1)
}

func second[T any](_ T, err error) error { return err }

func testInspect(t *testing.T, h *harness) {
	info, err := lock.Inspect(h.Ctx, h.Client, "job")
	require.NoError(t, err)
	require.Empty(t, info.Holders)
	require.Empty(t, info.Waiters)

	held := h.acquire(lock.New(h.Client, "job", lock.WithOwner("holder")))
	waiter := h.start(h.Ctx, lock.New(h.NewClient(client.Config{}), "job", lock.WithOwner("waiter")))
	kvs := h.AwaitKeys("job/", 2)
	info, err = lock.Inspect(h.Ctx, h.Client, "job")
	require.NoError(t, err)
	require.Equal(t, "job", info.Name)
	require.GreaterOrEqual(t, info.Revision, kvs[1].ModRevision)
	require.False(t, info.More)
	contender := func(kv client.KV, owner string) []lock.Contender {
		return []lock.Contender{{Key: kv.Key, Lease: kv.Lease, Token: fence.Token(kv.CreateRevision), Owner: owner}}
	}
	require.Len(t, info.Holders, 1)
	require.WithinDuration(t, time.Now(), info.Holders[0].Since, time.Minute)
	info.Holders[0].Since = time.Time{}
	require.Equal(t, contender(kvs[0], "holder"), info.Holders)
	require.Equal(t, contender(kvs[1], "waiter"), info.Waiters)
	h.release(held)
	h.release(waiter.MustSucceed())
}

// A key as etcd's clients make it takes part like ours.
func testForeignKey(t *testing.T, h *harness) {
	lease, err := h.Client.Grant(h.Ctx, time.Minute)
	require.NoError(t, err)
	_, err = h.Client.Put(h.Ctx, "job/"+lease.ID.String(), nil, client.WithLease(lease.ID))
	require.NoError(t, err)
	_, err = lock.New(h.Client, "job").TryAcquire(h.Ctx)
	require.ErrorIs(t, err, lock.ErrHeld)
	info, err := lock.Inspect(h.Ctx, h.Client, "job")
	require.NoError(t, err)
	require.Equal(t, lease.ID, info.Holders[0].Lease)
	require.Empty(t, info.Holders[0].Owner)
	waiter := h.start(h.Ctx, lock.New(h.Client, "job"))
	h.AwaitKeys("job/", 2)
	waiter.MustBePending()
	require.NoError(t, h.Client.Revoke(h.Ctx, lease.ID))
	h.release(waiter.MustSucceed())
}
