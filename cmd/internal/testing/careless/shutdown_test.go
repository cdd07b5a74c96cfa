//go:build integration

package careless

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// The steps of a shutdown.
const (
	cancelStep = "cancel"
	closeStep  = "Close"
	stopStep   = "Stop" // of the embedded member
	returnStep = "return"
)

// stepGap is the time between two steps. Three of them are nearly a TTL.
const stepGap = 3 * time.Second

func permutations(steps ...string) (orders [][]string) {
	if len(steps) == 1 {
		return [][]string{steps}
	}
	for i, first := range steps {
		for _, rest := range permutations(slices.Delete(slices.Clone(steps), i, i+1)...) {
			orders = append(orders, append([]string{first}, rest...))
		}
	}
	return orders
}

// Guarantee of client: Shutdown.
func TestShutdownInEveryOrder(t *testing.T) {
	orders := permutations(cancelStep, closeStep, returnStep)
	if testrun.AtLeast(testrun.Full) {
		orders = append(orders, permutations(cancelStep, closeStep, stopStep, returnStep)...)
	} else {
		orders = append(orders, []string{stopStep, closeStep, returnStep, cancelStep})
	}
	for _, h := range holds {
		for _, order := range orders {
			t.Run(h.name+"/"+strings.Join(order, ","), func(t *testing.T) {
				t.Parallel()
				bubble.Test(t, func(t *testing.T) { shutDown(newStage(t, h, slices.Contains(order, stopStep)), order) })
			})
		}
	}
}

// shutDown takes the steps while the holder's function runs. That saves its work before it returns.
func shutDown(s *stage, order []string) {
	finish, contexts := make(chan struct{}), make(chan context.Context, 1)
	s.startHolder(func(ctx context.Context, _ func() *client.GuardedTxn) error {
		if s.holderCalls.Load() > 1 {
			return nil
		}
		contexts <- ctx
		select {
		case <-finish:
		case <-s.Context().Done():
		}
		_, err := s.holder.client.Put(context.WithoutCancel(ctx), effectKey, nil)
		assert.NoError(s, err, "the last save")
		return ctx.Err()
	})
	s.startRival()
	work := <-contexts
	require.NoError(s, work.Err())
	var closers []func() bool
	for i, step := range order {
		switch step {
		case cancelStep:
			s.holder.cancel()
		case closeStep:
			closers = append(closers, s.async(s.holder.client.Close))
		case stopStep:
			closers = append(closers, s.async(func() error { return s.member.Server.Stop(s.Context()) }))
		case returnStep:
			close(finish)
		}
		s.member.Elapse(stepGap)
		for _, returned := range closers {
			require.Error(s, work.Err(), "after %s", step)
			require.Equal(s, slices.Contains(order[:i+1], returnStep), returned(), "after %s", step)
		}
	}
	<-s.holder.done
	if !slices.Contains(order, stopStep) {
		s.feed(0)
		s.requireRivalSoon()
	}
}

// The function returns as soon as its context ends, so its release races with Close.
//
// Guarantee of client: Shutdown.
func TestCancelAndCloseAtOnce(t *testing.T) {
	for _, h := range holds {
		t.Run(h.name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s := newStage(t, h, false)
				s.startHolder(obedient)
				s.startRival()
				began := time.Now()
				s.holder.cancel()
				require.NoError(t, s.holder.client.Close())
				require.Less(t, time.Since(began), time.Second)
				s.requireRivalSoon()
			})
		})
	}
}

func TestShutdownTakesSecondsWhileTheClusterIsDown(t *testing.T) {
	for _, h := range holds {
		t.Run(h.name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s := newStage(t, h, false)
				s.startHolder(obedient)
				s.member.Server.Kill()
				began := time.Now()
				s.holder.cancel()
				require.NoError(t, s.holder.client.Close())
				<-s.holder.done
				require.Less(t, time.Since(began), 4*time.Second+stopTime, "a member is a handle, and leaves after its partitioner")
			})
		})
	}
}

func obedient(ctx context.Context, _ func() *client.GuardedTxn) error {
	<-ctx.Done()
	return ctx.Err()
}
