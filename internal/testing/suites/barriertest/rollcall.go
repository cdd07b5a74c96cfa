package barriertest

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

// remote is a process whose link can fail for a long time before its lease ends.
type remote struct {
	*process
	link *clienttest.Link
	wire *clienttest.Wire
}

// remote returns a new process. after, which may be nil, sees each of its requests once that has been executed.
func (h *harness) remote(after func(*remote, *clienttest.Call)) *remote {
	r := &remote{link: clienttest.NewLink(), wire: new(clienttest.Wire)}
	if after != nil {
		r.wire.After = func(c *clienttest.Call, _ error) { after(r, c) }
	}
	cfg := r.wire.Config()
	cfg.Dialer = r.link.Dial
	cfg.SessionTTL = time.Minute
	cfg.RequestTimeout = 3 * time.Second
	r.process = h.processOn(cfg)
	return r
}

// enterUntil is enter with a context of its own.
func (h *harness) enterUntil(ctx context.Context, p *process, name string, n int, opts ...barrier.Option) *conformance.Task[*barrier.Inside] {
	d := barrier.NewDouble(p.c, name, n, opts...)
	return conformance.Start(h.Env, func() (*barrier.Inside, error) { return d.Enter(ctx) })
}

// awaitLapse waits until a roll call after a revision has lapsed, and returns the revision of that.
func (h *harness) awaitLapse(name string, after client.Revision) client.Revision {
	h.T.Helper()
	return h.Await(name+".gen", func(kvs []client.KV) bool {
		return len(kvs) == 1 && kvs[0].ModRevision > after && strings.Contains(string(kvs[0].Value), `"lapsed":true`)
	})[0].ModRevision
}

// isResponse reports whether a call is a party's response to a roll call.
func isResponse(c *clienttest.Call) bool {
	return c.Puts() && !c.Deletes() && strings.Count(fmt.Sprint(c.Req), "/g/a/") > 1 // the put, and the count
}

// A party crashes twice, and each restart fills the barrier beside its earlier key. The barrier stays closed and unbroken, and the
// real last party, which finds it full, gets in.
//
// Guarantee of recipes/barrier: Live parties.
func testRestartedParty(t *testing.T, h *harness) {
	for _, policy := range []barrier.LossPolicy{barrier.Break, barrier.Wait} {
		name, opt := "job-"+policy.String(), barrier.WithOnLoss(policy)
		ann := h.enter(h.process(), name, 3, opt, barrier.WithMember("ann"))
		h.AwaitKeys(name+"/g/m/", 1)
		first, second := h.remote(nil), h.remote(nil)
		h.enter(first.process, name, 3, opt, barrier.WithMember("bob"))
		h.AwaitKeys(name+"/g/m/", 2)
		defer first.link.Down()()
		h.enter(second.process, name, 3, opt, barrier.WithMember("bob"))
		lapsed := h.awaitLapse(name, 0)
		info, err := barrier.Inspect(h.Ctx, h.Client, name)
		require.NoError(t, err)
		require.Equal(t, 2, info.Arrived)
		require.False(t, info.Participants[1].Arrived)

		defer second.link.Down()()
		bob := h.enter(h.process(), name, 3, opt, barrier.WithMember("bob-3"))
		first.die()
		h.awaitLapse(name, lapsed)
		cid := h.enter(h.process(), name, 3, opt, barrier.WithMember("cid"))
		ann.MustBePending()
		bob.MustBePending()
		second.die()
		require.Equal(t, []string{"ann", "bob-3", "cid"}, ann.MustSucceed().Arrival().Members)

		// The losses before the start neither break the run nor hide one inside it.
		if policy == barrier.Wait {
			h.leaveAll(ann, bob, cid)
			h.AwaitKeys(name+"/", 0)
			continue
		}
		require.ErrorIs(t, ann.MustSucceed().Leave(h.Canceled()), client.ErrUncertain)
		h.AwaitKeys(name+"/g/f/", 1)
		require.True(t, bob.MustSucceed().Valid())
		_, err = h.Client.Delete(h.Ctx, cid.MustSucceed().Key())
		require.NoError(t, err)
		require.ErrorIs(t, h.AwaitDone(bob.MustSucceed().Context()), barrier.ErrBroken)
	}
}

// The caller of the roll dies before it has responded. The others start without it under the policy Shrink, once its lease has ended.
func testCallerDies(t *testing.T, h *harness) {
	shrink := barrier.WithOnLoss(barrier.Shrink)
	ann, bob := h.enter(h.process(), "job", 3, shrink), h.enter(h.process(), "job", 3, shrink)
	h.AwaitKeys("job/g/m/", 2)
	caller := h.remote(nil)
	caller.wire.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
		if isResponse(c) {
			return clienttest.RequestLost
		}
		return clienttest.Arrives
	})
	h.enter(caller.process, "job", 3, shrink)
	h.awaitLapse("job", 0)
	ann.MustBePending()
	caller.die()
	require.Equal(t, 2, ann.MustSucceed().Arrival().Parties)
	h.leaveAll(ann, bob)
	h.AwaitKeys("job/", 0)
}

// Enter returns after its party has withdrawn, so a process that exits at once leaves nothing.
func testWithdrawBeforeReturning(t *testing.T, h *harness) {
	ctx, cancel := context.WithCancel(h.Ctx)
	defer cancel()
	var withdrawn atomic.Bool
	p := h.remote(func(_ *remote, c *clienttest.Call) {
		if ctx.Err() != nil && c.Deletes() {
			withdrawn.Store(true)
		}
	})
	other := h.enter(h.process(), "job", 2)
	h.AwaitKeys("job/g/m/", 1)
	p.wire.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
		if isResponse(c) {
			cancel()
			return clienttest.RequestLost
		}
		return clienttest.Arrives
	})
	_, err := barrier.NewDouble(p.c, "job", 2).Enter(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, client.ErrUncertain)
	require.True(t, withdrawn.Load())
	h.leaveAll(other, h.enter(h.process(), "job", 2))
	h.AwaitKeys("job/", 0)
}

// A party gives up while it is cut off. Its key fills the barrier for the next one, which waits for a real party.
//
// Guarantee of recipes/barrier: Live parties.
func testGivingUpInAnOutage(_ *testing.T, h *harness) {
	ctx, cancel := context.WithCancel(h.Ctx)
	p := h.remote(nil)
	gone := h.enterUntil(ctx, p.process, "job", 2)
	h.AwaitKeys("job/g/m/", 1)
	defer p.link.Down()()
	gone.Cancel(cancel)

	late := h.enter(h.process(), "job", 2)
	h.awaitLapse("job", 0)
	late.MustBePending()
	p.die()
	h.leaveAll(late, h.enter(h.process(), "job", 2))
	h.AwaitKeys("job/", 0)
}

// A party responds, is cut off and gives up, while the other one is too slow to respond. The response does not count afterwards,
// although no process could mark the roll call as lapsed.
//
// Guarantee of recipes/barrier: Live parties.
func testResponseOutlivesItsParty(t *testing.T, h *harness) {
	ctx, cancel := context.WithCancel(h.Ctx)
	defer cancel()
	var responded atomic.Bool
	hasty := h.remote(func(_ *remote, c *clienttest.Call) {
		if isResponse(c) && responded.CompareAndSwap(false, true) {
			cancel()
		}
	})
	hasty.wire.Before(func(context.Context, *clienttest.Call) clienttest.Fate {
		if responded.Load() {
			return clienttest.RequestLost
		}
		return clienttest.Arrives
	})
	gone := h.enterUntil(ctx, hasty.process, "job", 2)
	h.AwaitKeys("job/g/m/", 1)
	slow := h.remote(nil)
	slow.wire.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
		select {
		case <-gone.Done():
		default:
			if isResponse(c) {
				return clienttest.RequestLost
			}
		}
		return clienttest.Arrives
	})
	waiting := h.enter(slow.process, "job", 2)
	require.ErrorIs(t, gone.MustFail(), context.Canceled)
	require.ErrorIs(t, gone.MustFail(), client.ErrUncertain)
	h.awaitLapse("job", 0)
	waiting.MustBePending()

	hasty.wire.Before(nil) // its withdrawal arrives late
	h.leaveAll(waiting, h.enter(h.process(), "job", 2))
	h.AwaitKeys("job/", 0)
}

// A party that was only cut off responds late. The roll is called again, and all pass.
func testLateResponse(_ *testing.T, h *harness) {
	p := h.remote(nil)
	late := h.enter(p.process, "job", 2)
	h.AwaitKeys("job/g/m/", 1)
	restore := p.link.Down()
	other := h.enter(h.process(), "job", 2)
	h.awaitLapse("job", 0)
	restore()
	h.leaveAll(late, other)
	h.AwaitKeys("job/", 0)
}

// A party whose key promises no response is not waited for, also if it joins after a roll call.
func testPartyWithoutResponses(t *testing.T, h *harness) {
	ann := h.enter(h.process(), "job", 3)
	dead := []*remote{h.remote(nil), h.remote(nil)}
	for i, p := range dead {
		h.AwaitKeys("job/g/m/", i+1)
		p.wire.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
			if isResponse(c) {
				return clienttest.RequestLost
			}
			return clienttest.Arrives
		})
		h.enter(p.process, "job", 3)
	}
	h.awaitLapse("job", 0)
	for _, p := range dead {
		p.die()
	}
	lease := h.process().s.ID()
	id := lease.String() + ".1"
	_, err := h.Client.Txn().
		Then(client.OpPut("job/g/m/"+id, []byte(`{"name":"silent"}`), client.WithLease(lease)), client.OpPut("job/g/c/came", []byte(id))).
		Commit(h.Ctx)
	require.NoError(t, err)
	h.enter(h.process(), "job", 3).MustSucceed()
	require.Equal(t, "silent", ann.MustSucceed().Arrival().Members[1])
}
