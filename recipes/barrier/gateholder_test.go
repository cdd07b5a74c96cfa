package barrier

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestHolderOutlivesAnOutage(t *testing.T) {
	for _, takenOver := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			m, ctx := fixture.Start(t), t.Context()
			c, cut := m.ClientWith(client.Config{})
			holder, other := NewGate(c, "gate"), NewGate(m.Client(), "gate")
			require.NoError(t, holder.Hold(ctx))
			for range 2 {
				cut(30 * time.Second)
				m.Elapse(5 * time.Second)
				if takenOver {
					m.Elapse(10 * time.Second)
					require.NoError(t, other.Hold(ctx))
				}
				m.Elapse(time.Minute)
			}
			if takenOver {
				require.ErrorIs(t, holder.Open(ctx), ErrHeld)
				require.ErrorIs(t, holder.Hold(ctx), ErrHeld)
			} else {
				require.ErrorIs(t, other.Hold(ctx), ErrHeld)
				require.NoError(t, holder.Open(ctx))
			}
			requireClosed(t, other, takenOver)
		})
	}
}

func TestOpenOutlastsTheRenewalOfAHold(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m, ctx := fixture.Start(t), t.Context()
		c := m.Client()
		require.NoError(t, NewGate(c, "gate").Hold(ctx))
		var wire clienttest.Wire
		renewed := false
		wire.Before(func(_ context.Context, call *clienttest.Call) clienttest.Fate {
			if call.Deletes() && !renewed {
				renewed = true
				heldGate(t, c)
			}
			return clienttest.Arrives
		})
		operator, _ := m.ClientWith(wire.Config())
		g := NewGate(operator, "gate")
		require.NoError(t, g.Open(ctx))
		requireClosed(t, g, false)
	})
}

// The successor has no lease when Open looks, and holds the gate again before the deletion arrives.
func TestFormerHolderSparesASuccessorThatReturns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m, ctx := fixture.Start(t), t.Context()
		var wire clienttest.Wire
		c, _ := m.ClientWith(wire.Config())
		former := NewGate(c, "gate")
		require.NoError(t, former.Hold(ctx))
		require.NoError(t, former.Open(ctx))

		successor := NewGate(m.Client(), "gate")
		require.NoError(t, successor.Hold(ctx))
		session, err := successor.client.Session(ctx)
		require.NoError(t, err)
		require.NoError(t, c.Revoke(ctx, session.ID()))
		<-session.Context().Done()
		wire.Before(func(_ context.Context, call *clienttest.Call) clienttest.Fate {
			if call.Deletes() {
				require.NoError(t, successor.Hold(ctx))
			}
			return clienttest.Arrives
		})
		require.NoError(t, former.Open(ctx))
		requireClosed(t, successor, true)
	})
}

// The successor's work has failed, so the gate must stay closed.
func TestOpenThatIsRetriedAfterAnOutageReportsTheTakeover(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m, ctx := fixture.Start(t), t.Context()
		c, cut := m.CuttableClient()
		former := NewGate(c, "gate")
		require.NoError(t, former.Hold(ctx))
		cut(2 * time.Minute)
		m.Elapse(time.Second)
		require.ErrorIs(t, former.Open(ctx), client.ErrUnavailable)

		m.Elapse(30 * time.Second)
		successor := m.Client()
		require.NoError(t, NewGate(successor, "gate").Hold(ctx))
		require.NoError(t, successor.Close())
		m.Elapse(3 * time.Minute)
		require.ErrorIs(t, former.Open(ctx), ErrLost)
		requireClosed(t, former, true)

		require.NoError(t, former.Open(ctx), "the caller knows of the loss now")
		requireClosed(t, former, false)
	})
}

func TestOpenReportsATakeoverBeforeItsDeletion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m, ctx := fixture.Start(t), t.Context()
		var wire clienttest.Wire
		c, _ := m.ClientWith(wire.Config())
		former := NewGate(c, "gate")
		successor := NewGate(m.Client(), "gate")
		require.NoError(t, former.Hold(ctx))
		session, err := c.Session(ctx)
		require.NoError(t, err)
		require.NoError(t, successor.client.Revoke(ctx, session.ID()))
		<-session.Context().Done()
		wire.Before(func(_ context.Context, call *clienttest.Call) clienttest.Fate {
			if call.Deletes() {
				require.NoError(t, successor.Hold(ctx))
			}
			return clienttest.Arrives
		})

		err = former.Open(ctx)
		require.ErrorIs(t, err, ErrLost)
		require.ErrorIs(t, err, ErrHeld)
		require.NoError(t, former.Open(ctx), "the loss is reported once")
		requireClosed(t, successor, true)
	})
}

func TestLateOpenSparesTheSameClientsNextHold(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var wire clienttest.Wire
		c, _ := fixture.Start(t).ClientWith(wire.Config())
		g := NewGate(c, "gate")
		require.NoError(t, g.Hold(t.Context()))
		opening, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		var late *clienttest.Call
		wire.Before(func(_ context.Context, call *clienttest.Call) clienttest.Fate {
			if !call.Deletes() {
				return clienttest.Arrives
			}
			late = call
			giveUp()
			return clienttest.RequestLost
		})
		require.ErrorIs(t, g.Open(opening), client.ErrUncertain)
		wire.Before(nil)
		require.NoError(t, g.Hold(t.Context()))
		_, err := late.Deliver()
		require.NoError(t, err)
		requireClosed(t, g, true)
	})
}

func TestGateHistoryIsBounded(t *testing.T) {
	var h gateHistory
	h.add("long")
	for i := range 2 * historyMax {
		h.release(h.add(fmt.Sprint("opened", i)))
	}
	require.Len(t, h.byName, historyMax+1)
	require.Contains(t, h.byName, "long", "short holds do not displace it")
	for i := range 2 * historyMax {
		h.add(fmt.Sprint("held", i))
	}
	require.Len(t, h.byName, 2*historyMax)
}
