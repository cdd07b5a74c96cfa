package barriertest

import (
	"context"
	"errors"
	"math"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

// A client holds the gate that its former session has closed.
func testGateTakenOver(t *testing.T, h *harness) {
	hold := func(opts ...barrier.Option) {
		require.NoError(t, barrier.NewGate(h.Client, "gate", opts...).Hold(h.Ctx))
	}
	former, restarted := h.process(), h.process()
	hold(barrier.WithSession(former.s))
	closed := h.AwaitKeys("gate", 1)[0].CreateRevision
	w := h.Go(h.Ctx, barrier.NewGate(h.Client, "gate").Wait)
	hold(barrier.WithSession(restarted.s))
	former.die()
	require.Equal(t, closed, h.AwaitKeys("gate", 1)[0].CreateRevision, "it was never open")
	w.MustBePending()
	restarted.die()
	w.MustSucceed()

	// A hold without a session outlasts those with one, before and after it.
	before, after := h.process(), h.process()
	hold(barrier.WithSession(before.s))
	hold()
	hold(barrier.WithSession(after.s))
	require.Zero(t, h.AwaitKeys("gate", 1)[0].Lease)
}

func testActionMisbehaves(t *testing.T, h *harness) {
	for what, act := range map[string]barrier.Action{
		"no paper": func(context.Context, *barrier.Trip) error { panic("no paper") },
		"Goexit":   func(context.Context, *barrier.Trip) error { runtime.Goexit(); return nil },
		"xxx":      func(context.Context, *barrier.Trip) error { return errors.New(strings.Repeat("x", 8<<20)) },
	} {
		_, err := h.joinCyclic(h.process(), what, 1, barrier.WithAction(act)).Await(h.Ctx)
		require.ErrorIs(t, err, barrier.ErrAction)
		require.ErrorContains(t, err, what)
	}

	// An action that hangs holds back nobody who wants to leave, and may call its own handle.
	var party *barrier.Party
	called := make(chan error, 1)
	party = h.joinCyclic(h.process(), "job", 1, barrier.WithAction(func(ctx context.Context, _ *barrier.Trip) error {
		_, err := party.Await(ctx)
		called <- err
		<-h.Ctx.Done()
		return nil
	}))
	a := h.awaitTrip(party)
	require.ErrorIs(t, <-called, barrier.ErrBusy)
	require.NoError(t, party.Leave(h.Ctx))
	require.ErrorIs(t, a.MustFail(), barrier.ErrLeft)
}

// The last arrival is written, but the trip is refused. The caller's context still
// bounds Await, and the trip is written as soon as it can be.
func testAwaitGivenUp(t *testing.T, h *harness) {
	var w clienttest.Wire
	one, two := h.joinCyclic(h.process(), "job", 2), h.joinCyclic(h.processOn(w.Config()), "job", 2)
	other := h.awaitTrip(one)
	h.AwaitKeys("job/g/a/", 1)
	ctx, cancel := context.WithCancel(h.Ctx)
	w.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
		if c.Deletes() {
			cancel()
			return clienttest.StoreFull
		}
		return clienttest.Arrives
	})
	_, err := two.Await(ctx)
	require.ErrorIs(t, err, context.Canceled)
	w.Before(nil)
	require.Equal(t, other.MustSucceed().Token, h.awaitTrip(two).MustSucceed().Token)
}

func testObserverOutlivesSession(t *testing.T, h *harness) {
	member := h.register(barrier.NewPhaser(h.Client, "job"))
	var w clienttest.Wire
	looked := make(chan struct{})
	var once sync.Once
	w.After = func(c *clienttest.Call, _ error) {
		if _, txn := c.Req.(*pb.TxnRequest); txn {
			once.Do(func() { close(looked) })
		}
	}
	p := h.processOn(w.Config())
	own := h.advance(barrier.NewPhaser(p.c, "job"), 0)
	bound := h.advance(barrier.NewPhaser(p.c, "job", barrier.WithSession(p.s)), math.MaxUint32)
	conformance.Receive(h.Env, looked)
	p.die()
	p.s.Doubt()
	require.ErrorIs(t, bound.MustFail(), barrier.ErrLost)
	h.arrive(member)
	require.Equal(t, uint64(1), own.MustSucceed())
}

// A version dies in the middle of a round, and the next one comes with other terms.
func testDeploy(t *testing.T, h *harness) {
	old := h.process()
	waits := h.awaitTrip(h.joinCyclic(old, "cyclic", 2))
	h.register(barrier.NewPhaser(old.c, "phaser", barrier.WithOnLoss(barrier.Break)))
	made, err := barrier.NewLatch(old.c, "latch").Init(h.Ctx, 2)
	require.NoError(t, err)
	require.True(t, made)
	_, err = barrier.NewLatch(old.c, "latch").CountDown(h.Ctx, "a")
	require.NoError(t, err)
	h.AwaitKeys("cyclic/g/a/", 1)
	old.die()
	require.Error(t, waits.MustFail())

	next := h.process()
	require.Equal(t, 1, h.awaitTrip(h.joinCyclic(next, "cyclic", 1)).MustSucceed().Parties)
	phaser := barrier.NewPhaser(next.c, "phaser")
	h.advance(phaser, h.arrive(h.register(phaser))).MustSucceed()
	latch := barrier.NewLatch(next.c, "latch")
	for i, id := range []string{"a", "b"} {
		left, err := latch.CountDown(h.Ctx, id)
		require.NoError(t, err)
		require.Equal(t, 1-i, left)
	}
	require.NoError(t, latch.Wait(h.Ctx))
}

// Waiters beyond the parties do not all try again in each generation.
func testManyWaiters(t *testing.T, h *harness) {
	const waiters = 60
	var w clienttest.Wire
	d := barrier.NewDouble(h.NewClient(w.Config()), "job", 2)
	var all []*conformance.Task[struct{}]
	for range waiters {
		all = append(all, h.Go(h.Ctx, func(ctx context.Context) error {
			in, err := d.Enter(ctx)
			if err != nil {
				return err
			}
			return in.Leave(ctx)
		}))
	}
	for _, a := range all {
		a.MustSucceed()
	}
	require.Less(t, w.Calls(), 10*waiters)
}

// Each caller that gives up for want of a place is told so.
func testFullIsTold(t *testing.T, h *harness) {
	p := h.process()
	in := h.enter(p, "job", 1).MustSucceed()
	ctx, cancel := context.WithTimeout(h.Ctx, 3*time.Second)
	defer cancel()
	var all []*conformance.Task[*barrier.Inside]
	for range 3 {
		all = append(all, conformance.Start(h.Env, func() (*barrier.Inside, error) { return barrier.NewDouble(p.c, "job", 1).Enter(ctx) }))
	}
	for _, a := range all {
		require.ErrorIs(t, a.MustFail(), barrier.ErrFull)
		require.ErrorIs(t, a.MustFail(), context.DeadlineExceeded)
	}
	h.leave(in).MustSucceed()
}
