package locktest

import (
	"context"
	"math"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// The limit of a program that has crashed does not lock out the next version, not
// even a fleet that starts all at once.
func testLimitLeftBehind(t *testing.T, h *harness) {
	crash := func() {
		s := h.NewSession(h.Client)
		h.permits(lock.NewSemaphore(h.Client, "job", 4, lock.WithSession(s)), 1)
		require.NoError(t, s.Close(h.Ctx))
	}
	nested := h.acquire(lock.New(h.Client, "job/nested"))
	for _, s := range []*lock.Semaphore{h.sem(8), h.sem(8, lock.WithBarging())} {
		crash()
		var fleet []*conformance.Task[*lock.Permit]
		for range 8 {
			fleet = append(fleet, conformance.Start(h.Env, func() (*lock.Permit, error) { return s.Acquire(h.Ctx, 1) }))
		}
		for _, p := range fleet {
			p.MustSucceed()
		}
		require.ErrorIs(t, second(s.TryAcquire(h.Ctx, 1)), lock.ErrHeld)
		require.ErrorIs(t, second(h.sem(4).Acquire(h.Ctx, 1)), lock.ErrLimitConflict, "the new limit is in use")
		for _, p := range fleet {
			gone(h, p.MustSucceed())
		}
	}
	crash()
	p, err := h.sem(2).TryAcquire(h.Ctx, 2)
	gone(h, got(h, p, err))
	h.release(nested)
}

func testLimitUndecodable(t *testing.T, h *harness) {
	for _, value := range []string{"250", "{}", "text"} {
		put, err := h.Client.Put(h.Ctx, "job.limit", []byte(value))
		require.NoError(t, err)
		for _, limit := range []int64{0, 2} {
			var undecodable *client.DecodeError
			require.ErrorAs(t, second(h.sem(limit).Acquire(h.Ctx, 1)), &undecodable)
			require.Equal(t, "job.limit", undecodable.Key)
		}
		require.Equal(t, put.Revision, h.AwaitKeys("job", 1)[0].ModRevision)
	}
}

// refuse has the next n writes refused as by a full store.
func refuse(w *clienttest.Wire, n int) *atomic.Int32 {
	var refused atomic.Int32
	w.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
		if !c.Adds() || int(refused.Load()) == n {
			return clienttest.Arrives
		}
		refused.Add(1)
		return clienttest.StoreFull
	})
	return &refused
}

// A waiter has to write its key to get in. It keeps its place while it cannot.
func testSemaphoreStoreFull(t *testing.T, h *harness) {
	p := h.permits(h.sem(1), 1)
	var w clienttest.Wire
	waiter := h.want(lock.NewSemaphore(h.NewClient(w.Config()), "job", 1), 1, 1)
	refused := refuse(&w, 3)
	gone(h, p)
	gone(h, waiter.MustSucceed())
	require.EqualValues(t, 3, refused.Load())
}

func testUpgradeStoreFull(t *testing.T, h *harness) {
	var w clienttest.Wire
	u, err := lock.NewRW(h.NewClient(w.Config()), "job").ULock(h.Ctx)
	require.NoError(t, err)
	refuse(&w, math.MaxInt)
	require.ErrorIs(t, second(u.Upgrade(h.Ctx)), client.ErrNoSpace)
	require.True(t, u.Valid())
	w.Before(nil)
	writer, err := u.Upgrade(h.Ctx)
	gone(h, got(h, writer, err))
}

// A holder that cannot be notified loses its key at once.
func testBreakStoreFull(t *testing.T, h *harness) {
	held := h.acquire(lock.New(h.Client, "job"))
	var w clienttest.Wire
	refuse(&w, math.MaxInt)
	require.NoError(t, lock.Break(h.Ctx, h.NewClient(w.Config()), "job", held.Token()))
	require.ErrorIs(t, h.AwaitDone(held.Context()), lock.ErrDeleted)
}

// What a waiter reads does not grow with the queue.
func testSemaphoreLongQueue(t *testing.T, h *harness) {
	const waiters, limit = 100, 2
	var most atomic.Int64
	cfg := conformance.Intercept(func(_ context.Context, _, reply any, send func() error) error {
		err := send()
		var reads []*pb.RangeResponse
		switch r := reply.(type) {
		case *pb.RangeResponse:
			reads = append(reads, r)
		case *pb.TxnResponse:
			for _, op := range r.Responses {
				reads = append(reads, op.GetResponseRange())
			}
		}
		for _, r := range reads {
			if n := int64(len(r.GetKvs())); n > most.Load() {
				most.Store(n)
			}
		}
		return err
	})
	s := lock.NewSemaphore(h.NewClient(cfg), "job", limit)
	p := h.permits(s, limit)
	var all []*conformance.Task[struct{}]
	for range waiters {
		all = append(all, conformance.Start(h.Env, func() (struct{}, error) {
			return struct{}{}, s.Do(h.Ctx, 1, func(context.Context, *lock.Permit) error { return nil })
		}))
	}
	h.awaitWaiters(waiters)
	gone(h, p)
	for _, w := range all {
		w.MustSucceed()
	}
	require.Positive(t, most.Load())
	require.Less(t, most.Load(), int64(10))
}

// The contender before a waiter never says that it waits, as one that has stalled
// right after its arrival. The waiter gets in all the same when both fit.
func testUndecidedPredecessor(t *testing.T, h *harness) {
	p := h.permits(h.sem(2), 2)
	lease := h.NewSession(h.Client).ID()
	stalled := "job/" + lease.String() + ".1"
	_, err := h.Client.Put(h.Ctx, stalled, []byte(`{"permits":1}`), client.WithLease(lease))
	require.NoError(t, err)
	look := newLookout()
	w := h.want(lock.NewSemaphore(h.NewClient(look.config(client.Config{})), "job", 2), 1, 1)
	<-h.whenWatched(look, stalled)
	gone(h, p)
	gone(h, w.MustSucceed())
}
