package barrier_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// stopTime is that of a session with the default TTL.
const stopTime = 2 * time.Second

// closers are the ways to close a client's session.
var closers = map[string]func(context.Context, *client.Client) error{
	"Client.Close":  func(_ context.Context, c *client.Client) error { return c.Close() },
	"Session.Close": func(ctx context.Context, c *client.Client) error { return must(c.Session(ctx)).Close(ctx) },
}

func requireElapsed(t *testing.T, want time.Duration, began time.Time) {
	t.Helper()
	require.WithinRange(t, time.Now(), began.Add(want), began.Add(want+200*time.Millisecond))
}

func TestCloseWaitsForAMember(t *testing.T) {
	t.Parallel()
	for name, closeSession := range testrun.Sample(closers, "Client.Close") {
		for _, needs := range []time.Duration{stopTime / 2, time.Hour} {
			t.Run(name+"/"+needs.String(), func(t *testing.T) {
				eachVariant(t, func(t *testing.T, m *fixture.Member, v variant) {
					c, d := m.Client(), m.Client()
					ann, _ := v.pair(t, c, d)
					began := time.Now()
					closed := waits(t.Context(), func(ctx context.Context) error { return closeSession(ctx, c) })
					<-ann.ctx.Done()
					m.Elapse(stopTime / 2)
					require.Len(t, must(barrier.Inspect(t.Context(), d, "job")).Participants, 2)
					if needs < stopTime {
						require.ErrorIs(t, ann.leave(ann.ctx), barrier.ErrLost)
					}
					require.NoError(t, <-closed)
					requireElapsed(t, min(needs, stopTime), began)
				})
			})
		}
	}
}

func TestCloseDoesNotWaitForAMemberThatIsGone(t *testing.T) {
	t.Parallel()
	eachVariant(t, func(t *testing.T, m *fixture.Member, v variant) {
		c := m.Client()
		ann, bob := v.pair(t, c, c)
		together(t, ann.leave, bob.leave)
		v.pair(t, c, c)
		must(c.Delete(t.Context(), "job/g/m/", client.Prefix()))
		m.Elapse(time.Second)
		began := time.Now()
		require.NoError(t, c.Close())
		requireElapsed(t, 0, began)
	})
}

func TestNextActionWaitsForTheLastOne(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*client.Client, *barrier.Party) error{
		"Leave":        func(_ *client.Client, p *barrier.Party) error { return p.Leave(p.Context()) },
		"Fail":         func(_ *client.Client, p *barrier.Party) error { return p.Fail(p.Context(), nil) },
		"Client.Close": func(c *client.Client, _ *barrier.Party) error { return c.Close() },
		"Session.Close": func(c *client.Client, _ *barrier.Party) error {
			return closers["Session.Close"](context.Background(), c)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, m := t.Context(), fixture.Start(t)
				events := make(chan string, 2)
				slow := barrier.WithAction(func(ctx context.Context, _ *barrier.Trip) error {
					events <- "started"
					<-ctx.Done()
					time.Sleep(stopTime * 9 / 10)
					events <- "stopped"
					return ctx.Err()
				})
				next := barrier.WithAction(func(context.Context, *barrier.Trip) error {
					events <- "next"
					return nil
				})
				c := m.Client()
				party := must(barrier.NewCyclic(c, "job", 1, slow).Join(ctx))
				waits(ctx, awaiting(party))
				<-events
				successor := barrier.NewCyclic(m.Client(), "job", 1, next)
				together(t,
					func(context.Context) error { return end(c, party) },
					func(ctx context.Context) error {
						party, err := successor.Join(ctx)
						if err != nil {
							return err
						}
						return awaiting(party)(ctx)
					})
				require.Equal(t, []string{"stopped", "next"}, []string{<-events, <-events})
			})
		})
	}
}

func TestGivingUpWithTheMembersContext(t *testing.T) {
	t.Parallel()
	eachVariant(t, func(t *testing.T, m *fixture.Member, v variant) {
		c := m.Client()
		ann, bob := v.pair(t, c, c)
		left := waits(ann.ctx, ann.leave)
		m.Elapse(time.Minute) // longer than a request may take
		if v.kind == "double" {
			require.Empty(t, left)
		}
		derived, cancel := context.WithTimeout(bob.ctx, time.Minute)
		defer cancel()
		require.NoError(t, bob.leave(derived))
		require.NoError(t, <-left)

		ann, bob = v.pair(t, c, c)
		require.NoError(t, ann.fail(ann.ctx, nil))
		<-bob.ctx.Done()
		err := bob.leave(bob.ctx)
		require.ErrorIs(t, err, barrier.ErrBroken)
		require.NotErrorIs(t, err, client.ErrUncertain)

		ann, _ = v.pair(t, c, c)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		require.NoError(t, ann.fail(canceled, nil))
	})
}

func TestLeaveKeepsADeadlineOnTheMembersContext(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		ann, _ := variant{kind: "double"}.pair(t, c, c)
		began := time.Now()
		ctx, cancel := context.WithTimeout(ann.ctx, time.Minute)
		defer cancel()
		require.ErrorIs(t, ann.leave(ctx), context.DeadlineExceeded)
		requireElapsed(t, time.Minute, began)
	})
}

// duringPanic returns the result of a call that a panicking function has deferred.
func duringPanic(t *testing.T, call func(context.Context) error) (err error) {
	t.Helper()
	require.PanicsWithValue(t, "defect", func() {
		defer func() { err = call(within(t, time.Minute)) }()
		panic("defect")
	})
	return err
}

// Guarantee of client: Giving up a handle.
func TestPanicIsReportedAsAFailure(t *testing.T) {
	t.Parallel()
	eachVariant(t, func(t *testing.T, m *fixture.Member, v variant) {
		c := m.Client()
		for _, leaves := range []bool{true, false} {
			ann, bob := v.pair(t, c, c)
			met := waits(within(t, time.Minute), bob.meet)
			deferred := ann.meet
			if leaves {
				deferred = ann.leave
			}
			require.ErrorIs(t, duringPanic(t, deferred), barrier.ErrBroken)
			require.ErrorContains(t, <-met, `member "ann" failed: the program has panicked`)
			<-bob.ctx.Done() // a phaser's AwaitAdvance can read the record before the member's watch reports it
			require.ErrorIs(t, bob.leave(t.Context()), barrier.ErrBroken)
		}

		ann, bob := v.pair(t, c, c)
		together(t, ann.leave, bob.leave)
		require.NoError(t, duringPanic(t, ann.leave), "it had left before the panic")
	})
}

// Guarantee of client: Giving up a handle.
func TestPanicOpensNoLatchOrGate(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c, warnings := fixture.Start(t).WarningClient()
		latch := barrier.NewLatch(c, "latch")
		must(latch.Init(ctx, 1))
		require.Panics(t, func() {
			defer latch.CountDown(ctx, "a") //nolint:errcheck // only a direct call is refused
			panic("half done")
		})
		require.Zero(t, must(barrier.Inspect(ctx, c, latch.Name())).Arrived)
		require.Contains(t, warnings(), "during a panic")

		gate := barrier.NewGate(c, "gate")
		require.NoError(t, gate.Hold(ctx))
		crash := func(g *barrier.Gate) {
			defer g.Open(ctx) //nolint:errcheck // only a direct call is refused
			panic("half done")
		}
		require.Panics(t, func() { crash(gate) })
		require.True(t, must(gate.Closed(ctx)))
		require.Contains(t, warnings(), "during a panic")

		leased := barrier.NewGate(c, "leased", barrier.WithSession(must(c.Session(ctx))))
		require.NoError(t, leased.Hold(ctx))
		require.Panics(t, func() { crash(leased) })
		require.False(t, must(leased.Closed(ctx)), "a crash would open it too")
		require.NoError(t, duringPanic(t, gate.Open), "a deferred function decides for itself")
	})
}

func TestLeaveWithADerivedContextCanBeCanceled(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		double := barrier.NewDouble(fixture.Start(t).Client(), "b", 2)
		other := make(chan *barrier.Inside, 1)
		go func() { other <- must(double.Enter(ctx)) }()
		in := must(double.Enter(ctx))
		for range 2 {
			working, stop := context.WithTimeout(in.Context(), time.Hour)
			time.AfterFunc(time.Minute, stop)
			began := time.Now()
			require.ErrorIs(t, in.Leave(working), context.Canceled)
			require.Equal(t, time.Minute, time.Since(began))
		}
		require.NoError(t, (<-other).Leave(ctx))
		require.NoError(t, in.Leave(in.Context()))
		require.ErrorIs(t, context.Cause(in.Context()), barrier.ErrLeft)
	})
}

func TestOpenWithAnEndedContextGivesUpOnlyItsOwnHold(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		ended, cancel := context.WithCancel(ctx)
		cancel()
		c, warnings := fixture.Start(t).WarningClient()
		former := barrier.NewGate(c, "gate", barrier.WithSession(must(c.NewSession(ctx))))
		successor := barrier.NewGate(c, "gate", barrier.WithSession(must(c.NewSession(ctx))))
		require.NoError(t, former.Hold(ctx))
		require.NoError(t, successor.Hold(ctx))
		require.NoError(t, former.Open(ended))
		require.ErrorIs(t, barrier.NewGate(c, "gate").Open(ended), context.Canceled)
		require.Contains(t, warnings(), "gate is not opened")
		require.True(t, must(successor.Closed(ctx)))
		require.NoError(t, successor.Open(ended))
		require.False(t, must(successor.Closed(ctx)))
	})
}
