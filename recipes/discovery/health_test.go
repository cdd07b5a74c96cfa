package discovery

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/internal/healthcheck"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// told is a change of an instance's health.
type told struct {
	up bool
	at time.Duration
}

// checkerOf returns the checker of a registration with this health check.
func checkerOf(c *client.Client, h Health) *healthcheck.Checker {
	r := &Registration[int]{client: c, service: "s", id: "a"}
	return r.newChecker(registerOptions{health: h.withDefaults()})
}

func TestHealthRun(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		start := time.Now()
		sickFrom, sickUntil := 12*time.Second, 33*time.Second
		h := checkerOf(c, Health{Every: 5 * time.Second, Rise: 2, Check: func(context.Context) error {
			if at := time.Since(start); at >= sickFrom && at < sickUntil {
				return errors.New("sick")
			}
			return nil
		}})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var got []told
		for err := range h.Changes(ctx) {
			got = append(got, told{err == nil, time.Since(start)})
		}
		require.Equal(t, []told{{false, 20 * time.Second}, {true, 40 * time.Second}}, got)
	})
}

// A check that hangs is a failure after its timeout, and does not keep the others
// from running.
func TestHealthTimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		start := time.Now()
		h := checkerOf(c, Health{Every: 5 * time.Second, Timeout: time.Second, Fall: 1, Check: func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}})
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		var got []told
		for err := range h.Changes(ctx) {
			got = append(got, told{err == nil, time.Since(start)})
		}
		require.Equal(t, []told{{false, 6 * time.Second}}, got)
	})
}

// One failure between successes is none.
func TestHealthBlip(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		var n atomic.Int32 // the last check is not waited for
		h := checkerOf(c, Health{Check: func(context.Context) error {
			if n.Add(1)%2 == 0 {
				return errors.New("blip")
			}
			return nil
		}})
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.Empty(t, slices.Collect(h.Changes(ctx)))
		require.InDelta(t, 720, n.Load(), 1)
	})
}

func TestHealthPass(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		start, sick := time.Now(), errors.New("sick")
		h := checkerOf(c, Health{Check: func(context.Context) error {
			if time.Since(start) < 12*time.Second {
				return sick
			}
			return nil
		}})
		ctx, cancel := context.WithTimeout(t.Context(), 11*time.Second)
		defer cancel()
		require.ErrorIs(t, h.Await(ctx), sick)
		require.Equal(t, 11*time.Second, time.Since(start))
		require.NoError(t, h.Await(t.Context()))
		require.Equal(t, 16*time.Second, time.Since(start))
	})
}

// A check that ignores its context, panics or exits its goroutine has failed. One that
// hangs forever does not keep the instance down.
func TestHealthMisbehaves(t *testing.T) {
	for name, misbehave := range map[string]func(stuck <-chan struct{}){
		"hang":   func(stuck <-chan struct{}) { <-stuck },
		"late":   func(<-chan struct{}) { pass(2 * time.Second) },
		"panic":  func(<-chan struct{}) { panic("broken") },
		"Goexit": func(<-chan struct{}) { runtime.Goexit() },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := fixture.Start(t).Client()
				var calls atomic.Int32
				h := checkerOf(c, Health{Timeout: time.Second, Check: func(context.Context) error {
					if calls.Add(1) <= 3 {
						misbehave(t.Context().Done())
					}
					return nil
				}})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				var ups []bool
				for err := range h.Changes(ctx) {
					ups = append(ups, err == nil)
				}
				require.Equal(t, []bool{false, true}, ups)
			})
		})
	}
}
