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
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// Data whose key looks like a contender's is a conflict, and is never changed.
func testDataIsNoHolder(t *testing.T, h *harness) {
	other := h.NewSession(h.Client).ID()
	for i, c := range []struct {
		key   string
		lease client.LeaseID
	}{{"4711", 0}, {"0", 0}, {"4711.2", 0}, {"a1", other}, {"write/4711", 0}} {
		name := fmt.Sprint("seats", i)
		put, err := h.Client.Put(h.Ctx, name+"/"+c.key, []byte(`{"left":250}`), client.WithLease(c.lease))
		require.NoError(t, err)
		for what, err := range map[string]error{
			"Acquire":    second(lock.New(h.Client, name).Acquire(h.Ctx)),
			"TryAcquire": second(lock.New(h.Client, name).TryAcquire(h.Ctx)),
			"AcquireAll": second(lock.AcquireAll(h.Ctx, h.Client, []string{"free", name})),
			"RLock":      second(lock.NewRW(h.Client, name).RLock(h.Ctx)),
			"TryLock":    second(lock.NewRW(h.Client, name).TryLock(h.Ctx)),
			"permits":    second(lock.NewSemaphore(h.Client, name, 1).Acquire(h.Ctx, 1)),
			"Break":      lock.Break(h.Ctx, h.Client, name, fence.Token(put.Revision)),
		} {
			var conflict *lock.ConflictError
			require.ErrorAs(t, err, &conflict, "%s with %s", what, c.key)
			if conflict.Key == name+"/"+c.key && c.key != "write/4711" {
				require.Equal(t, "unknown", conflict.Recipe, "%s with %s", what, c.key)
			}
		}
		h.AwaitKeys(name+"/", 1) // the keys of the failed calls are removed in the background
		info, err := lock.Inspect(h.Ctx, h.Client, name)
		require.NoError(t, err)
		require.Empty(t, info.Holders)
		info, err = lock.NewRW(h.Client, name).Inspect(h.Ctx)
		require.NoError(t, err)
		require.Empty(t, info.Holders)
		require.ErrorIs(t, lock.RequestRelease(h.Ctx, h.Client, name, lock.Request{}), lock.ErrNotHeld)
		require.Equal(t, put.Revision, h.AwaitKeys(name+"/", 1)[0].ModRevision)
	}
}

func testHelperKeysAreNoLocks(t *testing.T, h *harness) {
	lease := h.NewSession(h.Client).ID()
	_, err := h.Client.Put(h.Ctx, "leader.prio/"+lease.String(), []byte(`{"priority":1}`), client.WithLease(lease))
	require.NoError(t, err)
	h.acquire(lock.New(h.Client, "mine.prio"))
	var listed []string
	for info, err := range lock.List(h.Ctx, h.Client, "") {
		require.NoError(t, err)
		listed = append(listed, info.Name)
	}
	require.Equal(t, []string{"mine.prio"}, listed)

	require.NoError(t, lock.NewSemaphore(h.Client, "job/write/disk", 0).SetLimit(h.Ctx, 1))
	w, err := lock.NewRW(h.Client, "job").TryLock(h.Ctx)
	require.NoError(t, err, "the limit of a nested semaphore is no writer")
	gone(h, w)
}

func testOwnerTruncated(t *testing.T, h *harness) {
	long := "a" + strings.Repeat("é", 1<<20)
	h.acquire(lock.New(h.Client, "job", lock.WithOwner(long), lock.WithInfo(long)))
	info, err := lock.Inspect(h.Ctx, h.Client, "job")
	require.NoError(t, err)
	require.Equal(t, long[:255], info.Holders[0].Owner)
	require.Equal(t, long[:4095], info.Holders[0].Info)
}

func testProcessID(t *testing.T, h *harness) {
	held := h.acquire(lock.New(h.Client, "job"))
	info, err := lock.Inspect(h.Ctx, h.Client, "job")
	require.NoError(t, err)
	require.Len(t, info.Holders[0].OwnerID, len("xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx"))
	require.Equal(t, lock.ProcessID(), info.Holders[0].OwnerID)
	require.ErrorIs(t, lock.Break(h.Ctx, h.Client, "job", 0), lock.ErrNotHeld)
	h.release(held)
}

// Owners that differ only beyond the limit are different identities.
func testDelayLongOwners(t *testing.T, h *harness) {
	as := func(suffix string, opts ...lock.Option) *lock.Lock {
		return lock.New(h.Client, "job", append(opts, lock.WithDelay(time.Minute), lock.WithOwner(strings.Repeat("x", 300)+suffix))...)
	}
	s := h.NewSession(h.Client)
	h.acquire(as("a", lock.WithSession(s)))
	require.NoError(t, s.Close(h.Ctx))
	h.restart()
	require.ErrorIs(t, second(as("b").TryAcquire(h.Ctx)), lock.ErrHeld)
	h.release(h.acquire(as("a")))
}

func testDoGoexitAndRelease(t *testing.T, h *harness) {
	l := lock.New(h.Client, "job")
	require.NoError(t, l.Do(h.Ctx, func(_ context.Context, held *lock.Held) error { return held.Release(h.Ctx) }))
	conformance.Start(h.Env, func() (struct{}, error) {
		return struct{}{}, l.Do(h.Ctx, func(context.Context, *lock.Held) error { runtime.Goexit(); return nil })
	}).MustSucceed()
	h.AwaitKeys("job/", 0)
}
