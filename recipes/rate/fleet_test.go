package rate_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/recipes/rate"
)

var errLost = status.Error(codes.Unavailable, "response lost")

func TestWaitingClientsTakeTurnsWithinTheBound(t *testing.T) {
	for _, limit := range []rate.Limit{0.5, 2, 20, 100} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				l := r.load(limit, 2, time.Duration(120/limit*1e9))
				for _, callers := range []int{1, 1, 1, 1, 5, 50} {
					l.add(r.member.Client(), callers, 1)
				}
				l.finish(0)
				require.GreaterOrEqual(t, len(l.grants), 120)
				require.GreaterOrEqual(t, slices.Min(l.shares), 16, "%v", l.shares)
			})
		})
	}
}

func TestSmallCallsDoNotStarveALargeOne(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(10, 50, time.Minute)
		l.add(r.c, 4, 1)
		l.add(r.member.Client(), 1, 50)
		l.finish(0)
		require.GreaterOrEqual(t, slices.Min(l.shares), 150, "%v", l.shares)
	})
}

func TestWrongClockBlocksNoClient(t *testing.T) {
	for _, ahead := range []time.Duration{10 * time.Second, 365 * 24 * time.Hour} {
		t.Run(ahead.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				l := r.load(20, 5, 10*time.Second)
				l.add(r.c, 1, 1)
				for range 3 {
					l.add(r.member.Client(), 1, 1)
				}
				time.Sleep(time.Second)
				rate.SetClockAhead(r.c, name, ahead)
				l.finish(5 + 4) // a burst, and a reservation of each client
				require.GreaterOrEqual(t, slices.Min(l.shares), 45, "%v", l.shares)
				require.Equal(t, ahead > time.Minute, len(r.log.Lines("time is ahead")) == 1)
			})
		})
	}
}

func TestLostResponsesKeepTheBound(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(5, 3, 30*time.Second)
		for seed := range uint64(4) {
			random := rand.New(rand.NewPCG(seed, 1))
			l.add(r.faultyClient(func(context.Context) error {
				if random.IntN(5) == 0 {
					return errLost
				}
				return nil
			}), 2, 1)
		}
		l.finish(2.5) // resends delay a permit by up to half a second
		require.Greater(t, len(l.grants), 120)
	})
}

func TestOutageEndsWithOneBurst(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		require.NoError(t, rate.New(r.c, name, 10, 20).Wait(r.ctx, "another key"))
		r.cut(35 * time.Second)
		l := r.load(10, 20, time.Minute)
		l.add(r.c, 50, 1)
		l.finish(10) // a permit may return a second after it was due
		require.Greater(t, len(l.grants), 150)
		require.NotEmpty(t, r.log.Lines("cannot take permits; waiting"))
	})
}

func TestSlowClusterStillGrants(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(10, 1, 40*time.Second)
		l.add(r.faultyClient(func(context.Context) error {
			time.Sleep(2 * time.Second)
			return nil
		}), 1, 1)
		l.finish(0)
		require.GreaterOrEqual(t, len(l.grants), 18)
	})
}

func TestDistantClientThatGetsNoTurnWarns(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(20, 1, 10*time.Second)
		l.add(r.c, 1, 1)
		l.add(r.faultyClient(func(context.Context) error {
			time.Sleep(200 * time.Millisecond)
			return nil
		}), 1, 1)
		l.finish(1)
		require.NotEmpty(t, r.log.Lines("other clients always write the key first"))
	})
}
