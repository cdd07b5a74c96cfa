package barrier_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// passing returns a call that enters the barrier "job" and leaves it.
func passing(c *client.Client, parties int) func(context.Context) error {
	return func(ctx context.Context) error {
		in, err := barrier.NewDouble(c, "job", parties).Enter(ctx)
		if err != nil {
			return err
		}
		return in.Leave(context.WithoutCancel(ctx))
	}
}

// distantClient returns a client whose requests take a time to arrive.
func distantClient(m *fixture.Member, delay time.Duration) *client.Client {
	var wire clienttest.Wire
	wire.Before(func(ctx context.Context, _ *clienttest.Call) clienttest.Fate {
		backoff.Sleep(ctx, delay)
		return clienttest.Arrives
	})
	c, _ := m.ClientWith(wire.Config())
	return c
}

// At each of its requests in turn, a party gives up and is cut off for 3 s. Either both parties pass, or neither does.
//
// Guarantee of recipes/barrier: Live parties.
func TestPartyThatGivesUpEitherPassesOrDoesNotCount(t *testing.T) {
	t.Parallel()
	for _, isLast := range []bool{false, true} {
		outcomes := make(map[bool]int)
		for k, reached := 1, true; reached; k++ {
			bubble.Test(t, func(t *testing.T) {
				var passed bool
				passed, reached = giveUpAt(t, k, isLast)
				if reached {
					outcomes[passed]++
				}
			})
		}
		require.Len(t, outcomes, 2, "both outcomes occur")
	}
}

// giveUpAt reports whether the parties have passed, and whether Enter had a k-th request.
func giveUpAt(t *testing.T, k int, isLast bool) (passed, reached bool) {
	m := fixture.Start(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var wire clienttest.Wire
	var cut func(time.Duration)
	var entered atomic.Bool
	wire.After = func(call *clienttest.Call, _ error) {
		if call.N == k && !entered.Load() {
			cut(3 * time.Second)
			cancel()
		}
	}
	c, cut := m.ClientWith(wire.Config())
	enter := func(ctx context.Context) error {
		if isLast {
			bubble.Sleep(2 * time.Second)
		}
		_, err := barrier.NewDouble(c, "job", 2).Enter(ctx)
		entered.Store(true)
		return err
	}
	hasty := waits(ctx, enter)
	m.Elapse(time.Second)
	_, otherErr := barrier.NewDouble(distantClient(m, time.Millisecond), "job", 2).Enter(within(t, time.Minute)) // it responds last
	err := <-hasty
	require.Equal(t, err == nil, otherErr == nil, "request %d, last %t: %v; the other: %v", k, isLast, err, otherErr)
	require.NotErrorIs(t, otherErr, barrier.ErrBroken)
	return err == nil, ctx.Err() != nil
}

// A dead party's key fills the barrier. That is logged, and does not keep the live party from giving up in an outage.
func TestPartyBesideADeadOneGivesUpAtOnce(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		dead, kill := m.ClientWith(client.Config{SessionTTL: time.Minute})
		waits(t.Context(), passing(dead, 3))
		logging, warnings := m.WarningClient()
		m.Elapse(time.Second)
		kill(time.Hour)
		waits(t.Context(), passing(logging, 3))
		var wire clienttest.Wire
		wire.Before(func(ctx context.Context, _ *clienttest.Call) clienttest.Fate {
			backoff.Sleep(ctx, time.Millisecond) // so that the other party's window ends first
			return clienttest.Arrives
		})
		c, cut := m.ClientWith(wire.Config())
		began := time.Now()
		ended := waits(within(t, 3*time.Second), passing(c, 3))
		m.Elapse(2 * time.Second)
		require.Contains(t, warnings(), "waits for a party that does not respond")
		cut(time.Minute)
		err := <-ended
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, client.ErrUncertain)
		require.ErrorContains(t, err, "a party did not respond")
		require.LessOrEqual(t, time.Since(began), 3500*time.Millisecond)
	})
}

func TestRollCallAdaptsToASlowLink(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		together(t, passing(distantClient(m, 700*time.Millisecond), 2), passing(distantClient(m, 700*time.Millisecond), 2))
	})
}

func TestRequestsOfARoundGrowLinearly(t *testing.T) {
	t.Parallel()
	for _, parties := range []int{10, 40} {
		bubble.Test(t, func(t *testing.T) {
			m := fixture.Start(t)
			var wire clienttest.Wire
			var calls []func(context.Context) error
			for range parties {
				c, _ := m.ClientWith(wire.Config())
				calls = append(calls, passing(c, parties))
			}
			together(t, calls...) // opens the sessions and watches
			before := wire.Calls()
			together(t, calls...)
			requests := wire.Calls() - before
			t.Logf("%d parties: %d requests", parties, requests)
			require.LessOrEqual(t, requests, 3*parties+20)
		})
	}
}
