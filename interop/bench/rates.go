package main

import (
	"context"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/latchkey-go/latchkey/recipes/rate"
)

const (
	manyRateKeys = 10_000
	rateCallers  = 64
	// ampleRate is a rate and a burst that no run reaches, so that it measures the limiter and not the limit.
	ampleRate = 1_000_000
)

// runGrants takes one permit at a time, each of a random key.
func runGrants(keys int) runner {
	return func(ctx context.Context, e *env) (*Run, error) {
		var limiters []*rate.Limiter
		for _, c := range e.clients {
			// A refill takes a minute, so no key expires in this run or the next.
			limiters = append(limiters, rate.New(c, "bench", ampleRate, 60*ampleRate))
		}
		return e.closedLoop(ctx, func(ctx context.Context, worker int) error {
			return limiters[worker%len(limiters)].Wait(ctx, strconv.Itoa(rand.IntN(keys)))
		})
	}
}

// fillRateKeys has one client take a permit of each key. No bucket refills during the run.
func fillRateKeys(keys int) func(context.Context, *scaleRun) error {
	return func(ctx context.Context, s *scaleRun) error {
		if err := s.open(true); err != nil {
			return err
		}
		limiter := rate.New(s.client(0), "bench", rate.Every(time.Hour), 1)
		if err := limiter.Allow(ctx, "warm-up"); err != nil {
			return err
		}
		err := s.noteHeapGrowth(ctx, "the client's", func(ctx context.Context) error {
			return s.grantEach(ctx, limiter, s.number(keys))
		})
		if err != nil {
			return err
		}
		_, _, peak, err := s.resident()
		if err != nil {
			return err
		}
		s.note("a member's peak growth", "MB", float64(peak-s.idle)/(1<<20))
		return nil
	}
}

func (s *scaleRun) grantEach(ctx context.Context, limiter *rate.Limiter, keys int) error {
	began := time.Now()
	err := inParallel(ctx, rateCallers, keys, func(ctx context.Context, _, key int) error {
		return limiter.Allow(ctx, strconv.Itoa(key))
	})
	if err != nil {
		return err
	}
	s.note("grants of new keys", "/s", float64(keys)/time.Since(began).Seconds())
	return nil
}
