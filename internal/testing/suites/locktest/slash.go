package locktest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// slashNames differ only in the slashes at their ends, or consist of nothing else. They are sorted.
var slashNames = []string{"/", "//", "a", "a/", "a//"}

// etcd's clients add a slash to every name, also to one that ends in a slash.
func testSlashForeignKey(t *testing.T, h *harness) {
	lease := h.NewSession(h.Client).ID()
	theirs := "/my-lock//" + lease.String()
	h.Put(theirs, "", client.WithLease(lease))
	l := lock.New(h.Client, "/my-lock/")
	_, err := l.TryAcquire(h.Ctx)
	var held *lock.HeldError
	require.ErrorAs(t, err, &held)
	require.Equal(t, "/my-lock/", held.Name)
	require.Equal(t, theirs, held.Holder.Key)
	waiter := h.start(h.Ctx, l)
	h.AwaitKeys("/my-lock//", 2)
	waiter.MustBePending()
	require.NoError(t, lock.Break(h.Ctx, h.Client, "/my-lock/", held.Holder.Token))
	h.release(waiter.MustSucceed())
}

// Each name is a lock of its own, with its own delay and period.
func testSlashLocks(t *testing.T, h *harness) {
	var holds []*lock.Held
	for _, name := range slashNames {
		holds = append(holds, h.acquire(lock.New(h.Client, name, lock.WithDelay(time.Minute)).OncePer(day)))
	}
	var listed []string
	for info, err := range lock.List(h.Ctx, h.Client, "") {
		require.NoError(t, err)
		listed = append(listed, info.Name)
	}
	require.Equal(t, slashNames, listed)

	other := h.NewClient(client.Config{})
	for i, name := range slashNames {
		token, _ := fence.FromContext(holds[i].Context(), name)
		require.Equal(t, holds[i].Token(), token)
		h.onlyHolder(name, token)
		require.ErrorIs(t, second(lock.New(other, name).TryAcquire(h.Ctx)), lock.ErrHeld, "%q", name)
		h.release(holds[i])
		h.release(h.acquire(lock.New(other, name)))
	}
}

// onlyHolder checks that a lock of any kind has the holder with the token, and no other contender.
func (h *harness) onlyHolder(name string, token fence.Token) {
	h.T.Helper()
	info, err := lock.Inspect(h.Ctx, h.Client, name)
	require.NoError(h.T, err, "%q", name)
	require.Len(h.T, info.Holders, 1, "%q", name)
	require.Equal(h.T, token, info.Holders[0].Token, "%q", name)
	require.Empty(h.T, info.Waiters, "%q", name)
}

// A set excludes the holders of both spellings, so a program can change from one to the other.
func testSlashSet(t *testing.T, h *harness) {
	other := h.NewClient(client.Config{})
	for _, name := range []string{"a", "a/"} {
		set, err := lock.AcquireAll(h.Ctx, h.Client, []string{"a", "a/"})
		require.NoError(t, err)
		waiter := h.start(h.Ctx, lock.New(other, name))
		h.AwaitKeys("a/", 3)
		waiter.MustBePending()
		require.NoError(t, set.Release(h.Ctx))
		held := waiter.MustSucceed()
		require.ErrorIs(t, second(lock.TryAcquireAll(h.Ctx, h.Client, []string{"a", "a/"})), lock.ErrHeld)
		h.release(held)
	}
}

func testSlashRWLocks(t *testing.T, h *harness) {
	var holds []*lock.WriteHeld
	for _, name := range slashNames {
		held, err := lock.NewRW(h.Client, name).TryLock(h.Ctx)
		require.NoError(t, err, "%q", name)
		require.NoError(t, lock.RequestRelease(h.Ctx, h.Client, name, lock.Request{}))
		holds = append(holds, held)
	}
	other := h.NewClient(client.Config{})
	for i, name := range slashNames {
		h.onlyHolder(name, holds[i].Token())
		require.ErrorIs(t, second(lock.NewRW(other, name).TryRLock(h.Ctx)), lock.ErrHeld, "%q", name)
		require.NoError(t, holds[i].Release(h.Ctx))
	}
	h.AwaitKeys("", 0)
}

// Each name has its own limit.
func testSlashSemaphores(t *testing.T, h *harness) {
	for i, name := range slashNames {
		limit := int64(i + 1)
		h.permits(lock.NewSemaphore(h.Client, name, limit), limit)
	}
	other := h.NewClient(client.Config{})
	for i, name := range slashNames {
		s := lock.NewSemaphore(other, name, 0)
		require.ErrorIs(t, second(s.TryAcquire(h.Ctx, 1)), lock.ErrHeld, "%q", name)
		info, err := s.Inspect(h.Ctx)
		require.NoError(t, err)
		require.EqualValues(t, i+1, info.Limit, "%q", name)
		require.Equal(t, info.Limit, info.Used, "%q", name)
	}
}
