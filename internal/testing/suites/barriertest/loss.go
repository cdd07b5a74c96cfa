package barriertest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

// One of three dies while the second waits for the third.
func testLossGathering(t *testing.T, h *harness) {
	for _, policy := range policies {
		name, opt := "job-"+policy.String(), barrier.WithOnLoss(policy)
		dead := h.process()
		one := h.enter(h.process(), name, 3, opt)
		lost := h.enter(dead, name, 3, opt)
		h.AwaitKeys(name+"/g/m/", 2)
		one.MustBePending()
		dead.die()
		require.Error(t, lost.MustFail())
		inside := []*conformance.Task[*barrier.Inside]{one}
		switch policy {
		case barrier.Break:
			require.ErrorIs(t, one.MustFail(), barrier.ErrBroken)
			inside = nil // all over again
			for range 3 {
				inside = append(inside, h.enter(h.process(), name, 3, opt))
			}
		case barrier.Wait:
			two := h.enter(h.process(), name, 3, opt)
			h.AwaitKeys(name+"/g/m/", 2)
			one.MustBePending()
			inside = append(inside, two, h.enter(h.process(), name, 3, opt))
		case barrier.Shrink:
			h.AwaitKeys(name+"/g/m/", 1)
			one.MustBePending()
			inside = append(inside, h.enter(h.process(), name, 3, opt))
		}
		var leaving []*conformance.Task[struct{}]
		for _, a := range inside {
			in := a.MustSucceed()
			require.Equal(t, len(inside), in.Arrival().Parties)
			leaving = append(leaving, h.leave(in))
		}
		for _, l := range leaving {
			l.MustSucceed()
		}
		h.AwaitKeys(name+"/", 0)
	}
}

// One of three dies inside, while the second waits for it to leave, and the third works.
func testLossInside(t *testing.T, h *harness) {
	for _, policy := range policies {
		name, opt := "job-"+policy.String(), barrier.WithOnLoss(policy)
		dead := h.process()
		a, b, c := h.enter(h.process(), name, 3, opt), h.enter(h.process(), name, 3, opt), h.enter(dead, name, 3, opt)
		one, two, lost := a.MustSucceed(), b.MustSucceed(), c.MustSucceed()
		waiting := h.leave(one)
		h.AwaitKeys(name+"/g/a/", 1)
		dead.die()
		h.died(lost.Context())
		require.Error(t, lost.Leave(h.Ctx))
		if policy == barrier.Break {
			require.ErrorIs(t, waiting.MustFail(), barrier.ErrBroken)
			require.ErrorIs(t, h.AwaitDone(two.Context()), barrier.ErrBroken)
			require.ErrorIs(t, two.Leave(h.Ctx), barrier.ErrBroken)
		} else {
			waiting.MustBePending()
			require.True(t, two.Valid())
			require.NoError(t, two.Leave(h.Ctx))
			waiting.MustSucceed()
			h.AwaitKeys(name+"/", 0)
		}
		for range 3 {
			h.enter(h.process(), name, 3, opt)
		}
		h.AwaitKeys(name+"/g/m/", 3)
	}
}

// One of three dies in the middle of its round, where it is not waiting at all.
func testLossBetweenRounds(t *testing.T, h *harness) {
	for _, policy := range policies {
		name, opt := "job-"+policy.String(), barrier.WithOnLoss(policy)
		dead := h.process()
		one, two := h.joinCyclic(h.process(), name, 3, opt), h.joinCyclic(h.process(), name, 3, opt)
		three := h.joinCyclic(dead, name, 3, opt)
		first := []*conformance.Task[barrier.Arrival]{h.awaitTrip(one), h.awaitTrip(two), h.awaitTrip(three)}
		for _, a := range first {
			require.Equal(t, 3, a.MustSucceed().Parties)
		}
		a := h.awaitTrip(one)
		h.AwaitKeys(name+"/g/a/", 1)
		dead.die()
		h.died(three.Context())
		switch policy {
		case barrier.Break:
			require.ErrorIs(t, a.MustFail(), barrier.ErrBroken)
			require.ErrorIs(t, h.AwaitDone(two.Context()), barrier.ErrBroken)
			require.ErrorIs(t, two.Leave(h.Ctx), barrier.ErrBroken)
			require.ErrorIs(t, one.Leave(h.Ctx), barrier.ErrBroken)
			h.AwaitKeys(name+"/", 0)
			one, two = h.joinCyclic(h.process(), name, 3, opt), h.joinCyclic(h.process(), name, 3, opt)
			a = h.awaitTrip(one)
			fallthrough
		case barrier.Wait:
			b := h.awaitTrip(two)
			h.AwaitKeys(name+"/g/a/", 2)
			a.MustBePending()
			got, err := h.joinCyclic(h.process(), name, 3, opt).Await(h.Ctx)
			require.NoError(t, err)
			require.Equal(t, 3, got.Parties)
			a.MustSucceed()
			b.MustSucceed()
		case barrier.Shrink:
			got, err := two.Await(h.Ctx)
			require.NoError(t, err)
			require.Equal(t, 2, got.Parties)
			a.MustSucceed()
		}
	}
}

// The lease has ended, as after a long sleep, and nobody has noticed when somebody enters:
// that is a loss, after which it can enter, with the next session.
func testLossBeforeEntering(t *testing.T, h *harness) {
	p := h.process()
	p.die()
	b := barrier.NewDouble(p.c, "job", 1)
	_, err := b.Enter(h.Ctx)
	require.ErrorIs(t, err, barrier.ErrLost)
	conformance.Receive(h.Env, p.s.Context().Done())
	in, err := b.Enter(h.Ctx)
	require.NoError(t, err)
	require.NoError(t, in.Leave(h.Ctx))
}

// A member's key is deleted by hand: it is told, whatever it does at that moment, and
// what it writes is refused.
func testLossOwnKey(t *testing.T, h *harness) {
	opt := barrier.WithOnLoss(barrier.Wait)
	p := h.process()
	waiting := h.enter(p, "job", 2, opt)
	kvs := h.AwaitKeys("job/g/m/", 1)
	_, err := h.Client.Delete(h.Ctx, kvs[0].Key)
	require.NoError(t, err)
	err = waiting.MustFail()
	require.ErrorIs(t, err, barrier.ErrLost)
	require.ErrorIs(t, err, barrier.ErrDeleted)

	a, b := h.enter(p, "job", 2, opt), h.enter(h.process(), "job", 2, opt)
	in, other := a.MustSucceed(), b.MustSucceed()
	_, err = h.Client.Delete(h.Ctx, in.Key())
	require.NoError(t, err)
	require.ErrorIs(t, h.AwaitDone(in.Context()), barrier.ErrDeleted)
	_, err = in.Txn().Then(client.OpPut("data", nil)).Commit(h.Ctx)
	require.ErrorIs(t, err, barrier.ErrLost)
	require.ErrorIs(t, in.Leave(h.Ctx), barrier.ErrDeleted)
	require.NoError(t, other.Leave(h.Ctx))

	one, two := h.joinCyclic(p, "rounds", 2, opt), h.joinCyclic(h.process(), "rounds", 2, opt)
	c := h.awaitTrip(one)
	h.AwaitKeys("rounds/g/a/", 1)
	_, err = h.Client.Delete(h.Ctx, one.Key())
	require.NoError(t, err)
	require.ErrorIs(t, c.MustFail(), barrier.ErrDeleted)
	require.ErrorIs(t, one.Leave(h.Ctx), barrier.ErrDeleted)
	require.NoError(t, two.Leave(h.Ctx))
}

// A record that somebody deletes is a barrier that somebody has reset.
func testRecordDeleted(t *testing.T, h *harness) {
	p := h.process()
	waiting := h.enter(p, "job", 2)
	h.AwaitKeys("job/g/m/", 1)
	_, err := h.Client.Delete(h.Ctx, "job.gen")
	require.NoError(t, err)
	require.ErrorIs(t, waiting.MustFail(), barrier.ErrBroken)
	h.AwaitKeys("job/g/m/", 0)
	a, b := h.enter(p, "job", 2), h.enter(h.process(), "job", 2)
	h.leave(a.MustSucceed())
	h.leave(b.MustSucceed()).MustSucceed()
	h.AwaitKeys("job/", 0)
}

// Those who do not agree on what the barrier is do not meet; once all are gone, others
// may have other terms.
func testConflict(t *testing.T, h *harness) {
	one := h.enter(h.process(), "job", 2)
	h.AwaitKeys("job/g/m/", 1)
	p := h.process()
	err := h.enter(p, "job", 3).MustFail()
	require.ErrorIs(t, err, barrier.ErrConflict)
	var conflict *barrier.ConflictError
	require.ErrorAs(t, err, &conflict)
	require.Contains(t, conflict.Theirs, "2 parties")
	require.Contains(t, conflict.Ours, "3 parties")
	require.ErrorIs(t, h.enter(p, "job", 2, barrier.WithOnLoss(barrier.Wait)).MustFail(), barrier.ErrConflict)
	_, err = barrier.NewCyclic(p.c, "job", 2).Join(h.Ctx)
	require.ErrorIs(t, err, barrier.ErrConflict)
	_, err = barrier.NewPhaser(p.c, "job").Register(h.Ctx)
	require.ErrorIs(t, err, barrier.ErrConflict)
	one.MustBePending()

	two := h.enter(p, "job", 2)
	h.leave(one.MustSucceed())
	h.leave(two.MustSucceed()).MustSucceed()
	in := h.enter(p, "job", 1).MustSucceed()
	require.NotZero(t, in.Arrival().Generation)
	require.NoError(t, in.Leave(h.Ctx))
	_, err = h.Client.Put(h.Ctx, "other.gen", []byte("7"))
	require.NoError(t, err)
	require.ErrorIs(t, h.enter(p, "other", 1).MustFail(), barrier.ErrConflict)
}

func testInvalid(t *testing.T, h *harness) {
	for _, name := range []string{"", "a/", "a//b", "g", "a/d", "a/read"} {
		_, err := barrier.NewDouble(h.Client, name, 1).Enter(h.Ctx)
		require.ErrorIs(t, err, barrier.ErrName, "%q", name)
		require.ErrorIs(t, barrier.NewGate(h.Client, name).Hold(h.Ctx), barrier.ErrName)
		_, err = barrier.NewLatch(h.Client, name).Init(h.Ctx, 1)
		require.ErrorIs(t, err, barrier.ErrName)
	}
	for _, n := range []int{-1, 0, 4097} {
		_, err := barrier.NewCyclic(h.Client, "job", n).Join(h.Ctx)
		require.ErrorIs(t, err, barrier.ErrParties, "%d", n)
	}
}

// testLossEveryStep lets one of three die at each of its requests in turn, just before it
// is executed or just after, in a whole round; as the last to come, who ends the phase, or
// as whichever it happens to be. Whatever the step, nobody is let in early, and nobody
// waits for ever.
//
// Guarantee of docs/guarantees.md: Barriers.
func testLossEveryStep(t *testing.T, h *harness) {
	others := [3]*process{h.process(), h.process(), h.process()}
	for _, policy := range policies {
		for _, last := range []bool{true, false} {
			k := 1
			for h.dieAt(others, policy, k, false, last) && h.dieAt(others, policy, k, true, last) {
				k++
			}
			require.Greater(t, k, 2)
			t.Logf("%s, last %t: %d requests", policy, last, k-1)
		}
	}
}

// dieAt returns false when the member did not send so many requests. The last one of the
// others takes its place if it did.
func (h *harness) dieAt(others [3]*process, policy barrier.LossPolicy, k int, executed, last bool) bool {
	h.T.Helper()
	name := fmt.Sprintf("job-%s-%d-%t-%t", policy, k, executed, last)
	mortal, died, spare := h.mortal(k, executed)
	ctx, cancel := context.WithCancel(h.Ctx)
	defer cancel()
	var through atomic.Int64
	survivor := func(p *process) *conformance.Task[int] {
		return h.rounds(ctx, p, name, 3, policy, func() {
			if through.Add(1) == 2 {
				cancel()
			}
		})
	}
	one, two := survivor(others[0]), survivor(others[1])
	if last {
		h.AwaitKeys(name+"/g/m/", 2)
	}
	three := h.round(mortal, name, 3, policy)
	select {
	case <-died:
	case <-three.Done():
	}
	if spare() { // otherwise a background request could still become the k-th
		three.MustSucceed()
		one.MustSucceed()
		two.MustSucceed()
		require.NoError(h.T, mortal.c.Close())
		return false
	}
	conformance.Receive(h.Env, died)
	// If it died before it came, nobody knows of it, and another one has to come. If it had
	// been counted, that one may be too many, and goes when the others are through.
	substitute := h.rounds(ctx, others[2], name, 3, policy, func() {})
	sizes := []int{3}
	if policy == barrier.Shrink {
		sizes = []int{2, 3}
	}
	require.Contains(h.T, sizes, one.MustSucceed())
	require.Contains(h.T, sizes, two.MustSucceed())
	require.Contains(h.T, append(sizes, 0), substitute.MustSucceed())
	require.NoError(h.T, mortal.c.Close())
	_, _ = three.Wait() // what it is told is nothing to anybody: but it is told
	h.AwaitKeys(name+"/g/m/", 0)
	return true
}

// rounds goes through a double barrier again and again until ctx ends, and calls through
// after the first time. Its result is how many were inside then, or 0.
//
// Once is not enough where one is lost: it may have broken a generation in which not all
// others were yet, or have made one complete without them, by shrinking it. Those who come
// late need as many companions as any.
func (h *harness) rounds(ctx context.Context, p *process, name string, parties int, policy barrier.LossPolicy, through func()) *conformance.Task[int] {
	d := barrier.NewDouble(p.c, name, parties, barrier.WithOnLoss(policy), barrier.WithSession(p.s))
	return conformance.Start(h.Env, func() (first int, err error) {
		for {
			n, err := h.goThrough(ctx, d)
			switch {
			case errors.Is(err, context.Canceled):
				return first, nil
			case policy == barrier.Break && errors.Is(err, barrier.ErrBroken):
			case err != nil:
				return first, err
			case first == 0:
				first = n
				through()
			}
		}
	})
}
