package locktest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// increment adds one to a counter by reading and writing it: without mutual
// exclusion, additions get lost.
func (h *harness) increment(ctx context.Context, c *client.Client) error {
	n := 0
	kv, err := c.GetOne(ctx, "counter")
	switch {
	case err == nil:
		if _, err := fmt.Sscan(string(kv.Value), &n); err != nil {
			return err
		}
	case !errors.Is(err, client.ErrNotFound):
		return err
	}
	_, err = c.Put(ctx, "counter", fmt.Append(nil, n+1))
	return err
}

// Guarantee of docs/guarantees.md: One holder.
func testExclusionOfClients(t *testing.T, h *harness) {
	const clients, rounds = 5, 6
	var w conformance.Exclusion
	var wg sync.WaitGroup
	errs := make([]error, clients)
	for i := range clients {
		c := h.NewClient(client.Config{})
		wg.Go(func() {
			for range rounds {
				errs[i] = errors.Join(errs[i], lock.New(c, "job").Do(h.Ctx, func(ctx context.Context, held *lock.Held) error {
					return w.Hold(held.Token(), func() error { return h.increment(ctx, c) })
				}))
			}
		})
	}
	wg.Wait()
	require.NoError(t, errors.Join(errs...))
	w.Check(t, clients*rounds)
	kv, err := h.Client.GetOne(h.Ctx, "counter")
	require.NoError(t, err)
	require.Equal(t, fmt.Sprint(clients*rounds), string(kv.Value))
	h.AwaitKeys("job/", 0)
}

// All goroutines of a client share its session, and so one key; still, one at a
// time has the lock, each with a token of its own. It makes no difference
// whether they share the Lock object.
func testExclusionOfGoroutines(t *testing.T, h *harness) {
	const goroutines = 100
	shared := lock.New(h.Client, "job")
	var w conformance.Exclusion
	var wg sync.WaitGroup
	errs := make([]error, goroutines)
	for i := range goroutines {
		wg.Go(func() {
			l := shared
			if i%2 == 1 {
				l = lock.New(h.Client, "job")
			}
			errs[i] = l.Do(h.Ctx, func(_ context.Context, held *lock.Held) error {
				return w.Hold(held.Token(), func() error { return nil })
			})
		})
	}
	wg.Wait()
	require.NoError(t, errors.Join(errs...))
	w.Check(t, goroutines)
	h.AwaitKeys("job/", 0)
}

// telling is a context that tells when somebody begins to wait for it.
type telling struct {
	context.Context
	waits func()
}

func (c telling) Done() <-chan struct{} {
	c.waits()
	return c.Context.Done()
}

// The goroutines of one session are served in the order of their calls.
func testOrderOfGoroutines(t *testing.T, h *harness) {
	l := lock.New(h.Client, "job", lock.WithSession(h.NewSession(h.Client)))
	held := h.acquire(l)
	var attempts []*conformance.Task[*lock.Held]
	for range 100 {
		queued, waits := context.WithCancel(h.Ctx)
		attempts = append(attempts, h.start(telling{h.Ctx, waits}, l))
		<-queued.Done()
	}
	for _, a := range attempts {
		a.MustBePending()
		h.release(held)
		held = a.MustSucceed()
	}
	h.release(held)
}

// The queue is served in the order in which the keys were created.
func testQueueOrder(t *testing.T, h *harness) {
	const waiters = 6
	first := h.acquire(lock.New(h.Client, "job"))
	var attempts []*conformance.Task[*lock.Held]
	for i := range waiters {
		attempts = append(attempts, h.start(h.Ctx, lock.New(h.NewClient(client.Config{}), "job")))
		h.AwaitKeys("job/", i+2)
	}
	last := first
	for _, a := range attempts {
		a.MustBePending()
		h.release(last)
		held := a.MustSucceed()
		require.Greater(t, held.Token(), last.Token())
		last = held
	}
	h.release(last)
}

func testTry(t *testing.T, h *harness) {
	other := h.NewClient(client.Config{})
	mine := lock.New(h.Client, "job", lock.WithOwner("me"))
	held, err := mine.TryAcquire(h.Ctx)
	require.NoError(t, err)
	require.True(t, held.Valid())
	require.NotZero(t, held.Token())

	check := func(err error) {
		t.Helper()
		require.ErrorIs(t, err, lock.ErrHeld)
		var who *lock.HeldError
		require.ErrorAs(t, err, &who)
		require.Equal(t, held.Key(), who.Holder.Key)
		require.Equal(t, held.Token(), who.Holder.Token)
		require.Equal(t, "me", who.Holder.Owner)
	}
	_, err = lock.New(other, "job").TryAcquire(h.Ctx)
	check(err)
	_, err = mine.TryAcquire(h.Ctx)
	check(err)
	h.AwaitKeys("job/", 1)

	h.release(held)
	again, err := lock.New(other, "job").TryAcquire(h.Ctx)
	require.NoError(t, err)
	require.Greater(t, again.Token(), held.Token())
	h.release(again)
}

// Of many that try at once, one succeeds at most, and nobody else leaves a
// trace in the queue: the watch sees the winners' keys only.
func testTryContended(t *testing.T, h *harness) {
	const clients, rounds = 4, 5
	res, err := h.Client.Get(h.Ctx, "job/", client.Prefix())
	require.NoError(t, err)
	won := 0
	for range rounds {
		var wg sync.WaitGroup
		held := make([]*lock.Held, clients)
		errs := make([]error, clients)
		for i := range clients {
			c := h.NewClient(client.Config{})
			wg.Go(func() { held[i], errs[i] = lock.New(c, "job").TryAcquire(h.Ctx) })
		}
		wg.Wait()
		winners := 0
		for i := range clients {
			if errs[i] == nil {
				winners++
				h.release(held[i])
				continue
			}
			require.ErrorIs(t, errs[i], lock.ErrHeld)
		}
		require.Equal(t, 1, winners)
		won += winners
	}
	_, err = h.Client.Put(h.Ctx, "job/end", nil)
	require.NoError(t, err)
	created := 0
	for ev, err := range h.Client.Watch(h.Ctx, "job/", client.Prefix(), client.FromRevision(res.Revision+1), client.WithoutDeletes()) {
		require.NoError(t, err)
		if ev.KV.Key == "job/end" {
			break
		}
		created++
	}
	require.Equal(t, won, created)
}
