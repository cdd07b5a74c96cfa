package locktest

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// Data whose key looks like a contender's is a conflict, and is never changed.
func testDataIsNoHolder(t *testing.T, h *harness) {
	other := h.session(h.c).ID()
	for i, c := range []struct {
		key   string
		lease client.LeaseID
	}{{"4711", 0}, {"0", 0}, {"4711.2", 0}, {"a1", other}, {"write/4711", 0}} {
		name := fmt.Sprint("seats", i)
		put, err := h.c.Put(h.ctx, name+"/"+c.key, []byte(`{"left":250}`), client.WithLease(c.lease))
		require.NoError(t, err)
		for what, err := range map[string]error{
			"Acquire":    second(lock.New(h.c, name).Acquire(h.ctx)),
			"TryAcquire": second(lock.New(h.c, name).TryAcquire(h.ctx)),
			"AcquireAll": second(lock.AcquireAll(h.ctx, h.c, []string{"free", name})),
			"RLock":      second(lock.NewRW(h.c, name).RLock(h.ctx)),
			"TryLock":    second(lock.NewRW(h.c, name).TryLock(h.ctx)),
			"permits":    second(lock.NewSemaphore(h.c, name, 1).Acquire(h.ctx, 1)),
			"Break":      lock.Break(h.ctx, h.c, name, fence.Token(put.Revision)),
		} {
			var conflict *lock.ConflictError
			require.ErrorAs(t, err, &conflict, "%s with %s", what, c.key)
			if conflict.Key == name+"/"+c.key && c.key != "write/4711" {
				require.Equal(t, "unknown", conflict.Recipe, "%s with %s", what, c.key)
			}
		}
		h.awaitKeys(name+"/", 1) // the keys of the failed calls are removed in the background
		info, err := lock.Inspect(h.ctx, h.c, name)
		require.NoError(t, err)
		require.Empty(t, info.Holders)
		info, err = lock.NewRW(h.c, name).Inspect(h.ctx)
		require.NoError(t, err)
		require.Empty(t, info.Holders)
		require.ErrorIs(t, lock.RequestRelease(h.ctx, h.c, name, lock.Request{}), lock.ErrNotHeld)
		require.Equal(t, put.Revision, h.awaitKeys(name+"/", 1)[0].ModRevision)
	}
}

func testHelperKeysAreNoLocks(t *testing.T, h *harness) {
	lease := h.session(h.c).ID()
	_, err := h.c.Put(h.ctx, "leader.prio/"+lease.String(), []byte(`{"priority":1}`), client.WithLease(lease))
	require.NoError(t, err)
	h.acquire(lock.New(h.c, "mine.prio"))
	var listed []string
	for info, err := range lock.List(h.ctx, h.c, "") {
		require.NoError(t, err)
		listed = append(listed, info.Name)
	}
	require.Equal(t, []string{"mine.prio"}, listed)

	require.NoError(t, lock.NewSemaphore(h.c, "job/write/disk", 0).SetLimit(h.ctx, 1))
	w, err := lock.NewRW(h.c, "job").TryLock(h.ctx)
	require.NoError(t, err, "the limit of a nested semaphore is no writer")
	gone(h, w)
}

func testOwnerTruncated(t *testing.T, h *harness) {
	long := "a" + strings.Repeat("é", 1<<20)
	h.acquire(lock.New(h.c, "job", lock.WithOwner(long), lock.WithInfo(long)))
	info, err := lock.Inspect(h.ctx, h.c, "job")
	require.NoError(t, err)
	require.Equal(t, long[:255], info.Holders[0].Owner)
	require.Equal(t, long[:4095], info.Holders[0].Info)
}

func testProcessID(t *testing.T, h *harness) {
	held := h.acquire(lock.New(h.c, "job"))
	info, err := lock.Inspect(h.ctx, h.c, "job")
	require.NoError(t, err)
	require.Len(t, info.Holders[0].OwnerID, len("xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx"))
	require.Equal(t, lock.ProcessID(), info.Holders[0].OwnerID)
	require.ErrorIs(t, lock.Break(h.ctx, h.c, "job", 0), lock.ErrNotHeld)
	h.release(held)
}

// Owners that differ only beyond the limit are different identities.
func testDelayLongOwners(t *testing.T, h *harness) {
	as := func(suffix string, opts ...lock.Option) *lock.Lock {
		return lock.New(h.c, "job", append(opts, lock.WithDelay(time.Minute), lock.WithOwner(strings.Repeat("x", 300)+suffix))...)
	}
	s := h.session(h.c)
	h.acquire(as("a", lock.WithSession(s)))
	require.NoError(t, s.Close(h.ctx))
	require.ErrorIs(t, second(as("b").TryAcquire(h.ctx)), lock.ErrHeld)
	h.release(h.acquire(as("a")))
}

func testDoGoexitAndRelease(t *testing.T, h *harness) {
	l := lock.New(h.c, "job")
	require.NoError(t, l.Do(h.ctx, func(_ context.Context, held *lock.Held) error { return held.Release(h.ctx) }))
	begin(h, func() (struct{}, error) {
		return struct{}{}, l.Do(h.ctx, func(context.Context, *lock.Held) error { runtime.Goexit(); return nil })
	}).success()
	h.awaitKeys("job/", 0)
}
