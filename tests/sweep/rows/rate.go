package rows

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

const (
	rateKey   = "tenant"
	rateBurst = 20
)

// takeFunc takes permits of a key.
type takeFunc func(l *rate.Limiter, ctx context.Context, key string) error

func rateRows() []sweep.Row {
	const several = 3
	return []sweep.Row{
		rateRow("Allow/first use", 0, 1, (*rate.Limiter).Allow),
		rateRow("Wait/first use", 0, 1, (*rate.Limiter).Wait),
		rateRow("AllowN", 2, several, func(l *rate.Limiter, ctx context.Context, key string) error { return l.AllowN(ctx, key, several) }),
		rateRow("WaitN", 2, several, func(l *rate.Limiter, ctx context.Context, key string) error { return l.WaitN(ctx, key, several) }),
	}
}

// rateRow takes n permits from a bucket that has been used some times, and does not refill during the trial.
//
// The effect is a grant. Works checks that the bucket has paid for each one. It may have paid more only for a call that
// failed, or whose write another client may have overwritten.
func rateRow(name string, uses, n int, take takeFunc) sweep.Row {
	return sweep.Row{Name: "rate.Limiter." + name, Setup: func(t *sweep.Trial) sweep.Op {
		limiter := rate.New(t.Client, sweep.Name, rate.Every(time.Hour), rateBurst)
		other := rate.New(t.Other, sweep.Name, rate.Every(time.Hour), rateBurst)
		for range uses {
			require.NoError(t, limiter.Allow(t.Ctx, rateKey))
			t.RestorePoint() // after the first use
		}
		var grants, failures, foreign atomic.Int64
		call := func(ctx context.Context) error {
			err := take(limiter, ctx, rateKey)
			grants.Add(int64(sweep.Count(err == nil)))
			failures.Add(int64(sweep.Count(err != nil)))
			return err
		}
		drained := 0
		stored := []string{layout.RateKey(sweep.Name, rateKey)}
		return sweep.Op{
			Call: call, Repeat: call, Resolves: true, Keeps: stored, Keys: stored,
			Effects: func() int { return int(grants.Load()) },
			Interfere: func() {
				require.NoError(t, other.Allow(t.Ctx, rateKey))
				foreign.Add(1)
			},
			Works: func(ctx context.Context) error {
				taken, err := drainBucket(ctx, limiter)
				drained += taken
				if err != nil {
					return err
				}
				most := rateBurst - uses - n*int(grants.Load()) - int(foreign.Load())
				least := most - n*int(failures.Load()+foreign.Load())
				if t.Destroyed() {
					most = rateBurst
				}
				assert.LessOrEqual(t, drained, most, "permits left")
				assert.GreaterOrEqual(t, drained, least, "permits left")
				return nil
			},
		}
	}}
}

// drainBucket takes single permits until one is refused, or it has more than the burst.
func drainBucket(ctx context.Context, limiter *rate.Limiter) (taken int, err error) {
	for ; taken <= rateBurst; taken++ {
		err = limiter.Allow(ctx, rateKey)
		if errors.Is(err, rate.ErrLimited) {
			break
		}
		if err != nil {
			return taken, err
		}
	}
	return taken, nil
}
