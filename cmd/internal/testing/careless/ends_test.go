//go:build integration

package careless

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// stopTime is the default for ttl.
const stopTime = 2 * time.Second

// end is a way to end a hold that the holder's process causes or can foresee.
type end struct {
	name     string
	applies  func(hold) bool // nil for all
	retries  bool            // it counts as a crash or a failure
	embedded bool            // it stops the member, so the rival may never run
	// arm is called before the processes start, and returns what causes the end.
	arm func(*stage) (cause func())
}

var ends = []end{
	{name: "cut off", retries: true, arm: cutOff(time.Hour)},
	{name: "reconnected after the loss", retries: true, arm: cutOff(ttl - stopTime)},
	{name: "cancel and drain", arm: func(s *stage) func() { return func() { s.holder.cancel() } }},
	{name: "Client.Close", arm: func(s *stage) func() { return func() { s.async(s.holder.client.Close) } }},
	{name: "Session.Close", retries: true, arm: closeSession(time.Minute)},
	{name: "Session.Close gives up", retries: true, arm: closeSession(time.Millisecond)},
	{name: "Server.Stop", embedded: true, arm: stopMember},
	{name: "timeout", applies: hasWork, retries: true, arm: timeOut},
	{name: "step-down", applies: stepsDown, arm: requestStepDown},
	{name: "preemption", applies: stepsDown, arm: preempt},
	{name: "health check", applies: stepsDown, arm: failHealthCheck},
}

func hasWork(h hold) bool   { return h.feed != nil }
func stepsDown(h hold) bool { return h.traits&leads != 0 }

func cutOff(d time.Duration) func(*stage) func() {
	return func(s *stage) func() { return func() { s.holder.cut(d) } }
}

func closeSession(timeout time.Duration) func(*stage) func() {
	return func(s *stage) func() {
		session, err := s.holder.client.Session(s.Context())
		require.NoError(s, err)
		return func() {
			ctx, cancel := context.WithTimeout(s.Context(), timeout)
			defer cancel()
			err := session.Close(ctx)
			require.Equal(s, timeout < stopTime, err != nil, err)
		}
	}
}

func stopMember(s *stage) func() {
	return func() { require.NoError(s, s.member.Server.Stop(s.Context())) }
}

func timeOut(s *stage) func() {
	s.holder.timeout = 5 * time.Second
	s.rival.timeout = 5 * time.Second
	return func() {}
}

func requestStepDown(s *stage) func() {
	return func() { require.NoError(s, s.rival.election().RequestStepDown(s.Context(), "maintenance")) }
}

func preempt(s *stage) func() {
	s.rival.candidacy = []election.Option{election.WithPriority(1), election.WithPreempt()}
	return func() {}
}

func failHealthCheck(s *stage) func() {
	var failing atomic.Bool
	check := func(context.Context) error {
		if failing.Load() {
			return errCareless
		}
		return nil
	}
	s.holder.candidacy = []election.Option{election.WithHealth(check, time.Second)}
	return func() { failing.Store(true) }
}

// holdsAndHandles returns every way to hold.
func holdsAndHandles() []hold {
	all := slices.Clone(holds)
	for _, w := range handles {
		all = append(all, w.hold())
	}
	return all
}

// Guarantee of docs/guarantees.md: Stop time.
func TestHolderHasItsStopTimeAtEveryEnd(t *testing.T) {
	for _, h := range holdsAndHandles() {
		possible := slices.DeleteFunc(slices.Clone(ends), func(e end) bool { return e.applies != nil && !e.applies(h) })
		for _, e := range possible {
			t.Run(h.name+"/"+e.name, func(t *testing.T) {
				t.Parallel()
				bubble.Test(t, func(t *testing.T) { endHold(newStage(t, h, e.embedded), e) })
			})
		}
	}
}

// endHold ends the hold of a function that needs all of its stop time. The stage checks that none runs beside it.
func endHold(s *stage, e end) {
	s.holder.retries = e.retries
	s.rival.retries = e.retries
	cause := e.arm(s)
	var stopped atomic.Bool
	s.startHolder(func(ctx context.Context, _ func() *client.GuardedTxn) error {
		if stopped.Load() {
			return nil
		}
		<-ctx.Done()
		s.member.Elapse(stopTime - time.Millisecond)
		stopped.Store(true)
		return ctx.Err()
	})
	s.startRival()
	cause()
	if e.embedded {
		require.True(s, stopped.Load(), "Stop has not waited")
		return
	}
	s.await("the holder to stop", stopped.Load)
	s.holder.cancel()
	s.feed(0)
	if e.retries {
		s.awaitRival()
	} else {
		s.requireRivalSoon()
	}
	require.NotContains(s, s.logged(), loglimit.OverrunWarning)
}

// awaitRival checks that the rival gets its turn after the holder's lease and lock delay.
func (s *stage) awaitRival() {
	s.await("the rival's call", func() bool { return s.rivalCalls.Load() > 0 })
}
