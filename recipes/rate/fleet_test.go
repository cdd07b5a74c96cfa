package rate_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

var errLost = status.Error(codes.Unavailable, "response lost")

// Guarantee of recipes/rate: Bounded.
// Guarantee of recipes/rate: Turns.
// Guarantee of docs/guarantees.md: Rates.
func TestWaitingClientsTakeTurnsWithinTheBound(t *testing.T) {
	limits := []rate.Limit{0.5, 2, 20, 100}
	for _, limit := range testrun.Size(limits[2:3], limits, limits) {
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

// Guarantee of recipes/rate: Turns.
func TestSmallCallsDoNotStarveALargeOne(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(10, 50, time.Minute)
		l.add(r.c, 4, 1)
		l.add(r.member.Client(), 1, 50)
		l.finish(0)
		require.GreaterOrEqual(t, slices.Min(l.shares), 150, "%v", l.shares)
	})
}

// Guarantee of recipes/rate: Wrong clocks.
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

// Guarantee of recipes/rate: Bounded.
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

// Guarantee of recipes/rate: Bounded.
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

// Clients at random distances wait or call Allow, and lose responses. For odd seeds, some of them ignore claims.
//
// Guarantee of recipes/rate: Bounded.
func TestRandomFleets(t *testing.T) {
	for seed := range uint64(testrun.Size(2, 30, 300)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				random := rand.New(rand.NewPCG(seed, 2))
				mixed := seed%2 == 1
				waits := seed%3 != 0
				l := r.load(pick[rate.Limit](random, 5, 20, 50), pick(random, 1, 5, 20), 10*time.Second)
				l.mayTimeOut = mixed
				for i := range 3 + random.IntN(4) {
					roundTrip := pick[time.Duration](random, 1, 3, 6, 30, 100) * time.Millisecond
					faults := []grpc.UnaryClientInterceptor{away(roundTrip), losingResponses(random.Uint64())}
					if mixed && i%2 == 0 {
						faults = slices.Insert(faults, 1, ignoringClaims)
					}
					if waits {
						l.add(r.clientWith(faults...), pick(random, 1, 5), 1)
					} else {
						l.addAllow(r.clientWith(faults...))
					}
				}
				l.finishWhole()
				require.GreaterOrEqual(t, len(l.grants), 40, "%v", l.shares)
				if !mixed {
					require.Positive(t, slices.Min(l.shares), "%v", l.shares)
				}
				time.Sleep(20 * time.Second)
				require.Empty(t, r.keys())
			})
		})
	}
}

func pick[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

// losingResponses loses the response to one transaction in twenty.
func losingResponses(seed uint64) grpc.UnaryClientInterceptor {
	var mu sync.Mutex // protects random
	random := rand.New(rand.NewPCG(seed, 3))
	return afterSwap(func(context.Context, *pb.TxnResponse) error {
		mu.Lock()
		defer mu.Unlock()
		if random.IntN(20) == 0 {
			return errLost
		}
		return nil
	})
}
