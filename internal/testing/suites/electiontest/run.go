package electiontest

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

// term is one call of the function that Run was given.
type term struct {
	ctx    context.Context
	l      *leadership
	result chan error // what the function returns
}

// runner is a Run whose terms the case ends one by one.
type runner struct {
	*conformance.Task[any]
	h     *harness
	terms chan term
}

func (h *harness) run(ctx context.Context, e *elections, value string) *runner {
	r := &runner{h: h, terms: make(chan term)}
	r.Task = conformance.Start(h.Env, func() (any, error) {
		return nil, e.Run(ctx, value, func(ctx context.Context, l *leadership) error {
			now := term{ctx: ctx, l: l, result: make(chan error)}
			select {
			case r.terms <- now:
				return <-now.result
			case <-h.Ctx.Done():
				return h.Ctx.Err()
			}
		})
	})
	return r
}

// lead waits until the runner leads.
func (r *runner) lead() term {
	r.h.T.Helper()
	select {
	case now := <-r.terms:
		return now
	case <-r.Done():
		_, err := r.Wait()
		r.h.T.Fatalf("Run returned: %v", err)
	case <-r.h.Ctx.Done():
		r.h.T.Fatal("nobody leads")
	}
	return term{}
}

// Who returns nil stands again, behind the others; ErrStop ends.
func testRunRequeue(t *testing.T, h *harness) {
	a := h.run(h.Ctx, h.node(), "a")
	now := a.lead()
	require.True(t, now.l.Valid())
	carried, ok := fence.FromContext(now.ctx, "job")
	require.True(t, ok)
	require.Equal(t, now.l.Term(), carried)
	b := h.run(h.Ctx, h.node(), "b")
	h.AwaitKeys("job/", 2)
	for range 3 {
		now.result <- nil
		other := b.lead()
		require.Greater(t, other.l.Term(), now.l.Term())
		require.Equal(t, election.ErrResigned, h.AwaitDone(now.l.Context()))
		h.AwaitKeys("job/", 2)
		other.result <- nil
		now = a.lead()
		h.AwaitKeys("job/", 2)
	}
	now.result <- election.ErrStop
	a.MustSucceed()
	now = b.lead()
	now.result <- errors.Join(errors.New("enough"), election.ErrStop)
	b.MustSucceed()
	h.nothingLeft()
}

// The function runs on after its context has ended: the leadership is not given
// up, and nobody else leads, until it has returned.
func testRunWaits(t *testing.T, h *harness) {
	ctx, cancel := context.WithCancel(h.Ctx)
	a := h.run(ctx, h.node(), "a")
	now := a.lead()
	b := h.stand(h.Ctx, h.node(), "b", 2)
	cancel()
	require.ErrorIs(t, h.AwaitDone(now.ctx), context.Canceled)
	res, err := now.l.Txn().Then(client.OpPut("state", []byte("tidied up"))).Commit(h.Ctx)
	require.NoError(t, err)
	require.True(t, res.Succeeded)
	require.True(t, now.l.Valid())
	b.MustBePending()
	a.MustBePending()
	h.AwaitKeys("job/", 2)
	now.result <- nil
	require.ErrorIs(t, a.MustFail(), context.Canceled)
	l := b.MustSucceed()
	require.Greater(t, l.Term(), now.l.Term())
	h.resign(l)
	h.nothingLeft()
}

// takeFailure checks the stored failure of the last leader, and deletes it.
func (h *harness) takeFailure(text string) {
	h.T.Helper()
	deleted, err := h.Client.Delete(h.Ctx, "job.unhealthy/last", client.PrevKV())
	require.NoError(h.T, err)
	require.Len(h.T, deleted.Prev, 1)
	require.Contains(h.T, string(deleted.Prev[0].Value), text)
}

func testRunResults(t *testing.T, h *harness) {
	failed := errors.New("work failed")
	for _, c := range []struct {
		returns error
		ended   bool
		wanted  error
	}{
		{election.ErrStop, false, nil},
		{election.ErrStop, true, nil},
		{failed, false, failed},
		{failed, true, failed},
		{nil, true, context.Canceled},
	} {
		ctx, cancel := context.WithCancel(h.Ctx)
		a := h.run(ctx, h.node(), "a")
		now := a.lead()
		if c.ended {
			cancel()
		}
		now.result <- c.returns
		_, err := a.Wait()
		if c.wanted == nil {
			require.NoError(t, err)
		} else {
			require.ErrorIs(t, err, c.wanted)
		}
		if errors.Is(c.returns, failed) && !c.ended {
			h.takeFailure("work failed")
		}
		h.nothingLeft()
		cancel()
	}
	ctx, cancel := context.WithCancel(h.Ctx)
	cancel()
	require.ErrorIs(t, h.run(ctx, h.node(), "a").MustFail(), context.Canceled)
}

// Whoever loses the leadership is told why, and stands again; what it returns is
// a consequence.
func testRunLoss(t *testing.T, h *harness) {
	a := h.run(h.Ctx, h.node(), "a")
	first := a.lead()
	_, err := h.Client.Delete(h.Ctx, first.l.Key())
	require.NoError(t, err)
	require.Equal(t, election.ErrDeleted, h.lostReason(h.AwaitDone(first.ctx)))
	first.result <- errors.New("write refused")
	second := a.lead()
	require.Greater(t, second.l.Term(), first.l.Term())
	second.result <- election.ErrStop
	a.MustSucceed()
	h.nothingLeft()
}

// A session that is lost is replaced by the next, unless it was given.
func testRunSession(t *testing.T, h *harness) {
	c := h.NewClient(client.Config{})
	a := h.run(h.Ctx, election.New[string](c, "job"), "a")
	first := a.lead()
	s, err := c.Session(h.Ctx)
	require.NoError(t, err)
	require.NoError(t, h.Client.Revoke(h.Ctx, s.ID()))
	require.ErrorIs(t, h.AwaitDone(first.ctx), election.ErrLost)
	first.result <- nil
	second := a.lead()
	require.NotEqual(t, first.l.Key(), second.l.Key())
	second.result <- election.ErrStop
	a.MustSucceed()

	given := h.NewSession(c)
	b := h.run(h.Ctx, election.New[string](c, "job", election.WithSession(given)), "b")
	now := b.lead()
	require.NoError(t, given.Close(h.Ctx))
	require.ErrorIs(t, h.AwaitDone(now.ctx), client.ErrSessionClosed)
	now.result <- nil
	err = b.MustFail()
	require.ErrorIs(t, err, election.ErrLost)
	require.ErrorIs(t, err, client.ErrSessionClosed)
	h.nothingLeft()
}

func testRunPanic(t *testing.T, h *harness) {
	require.PanicsWithValue(t, "out of paper", func() {
		_ = h.node().Run(h.Ctx, "a", func(context.Context, *leadership) error { panic("out of paper") })
	})
	h.takeFailure("panicked")
	h.nothingLeft()
}
