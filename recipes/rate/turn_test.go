package rate_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

const (
	near = time.Millisecond
	far  = 30 * time.Millisecond
	// ample is a rate that no test reaches.
	ample = 100_000
)

// ways are the two ways to add a client with one caller.
var ways = map[string]func(*load, *client.Client){
	"Wait":  func(l *load, c *client.Client) { l.add(c, 1, 1) },
	"Allow": (*load).addAllow,
}

// takes are the two ways to take a permit.
var takes = map[string]func(*rate.Limiter, context.Context, string) error{"Wait": (*rate.Limiter).Wait, "Allow": (*rate.Limiter).Allow}

func TestDistantClientGetsATenthOfThePermits(t *testing.T) {
	for way, add := range ways {
		for _, s := range []struct{ limit, burst int }{{5, 1}, {50, 1}, {100, 20}} {
			t.Run(fmt.Sprint(way, s), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *rig) {
					const permits = 150
					l := r.load(rate.Limit(s.limit), s.burst, permits*time.Second/time.Duration(s.limit))
					for _, roundTrip := range []time.Duration{near, near, far} {
						add(l, r.clientWith(away(roundTrip)))
					}
					l.finishWhole()
					require.GreaterOrEqual(t, len(l.grants), permits*9/10)
					require.GreaterOrEqual(t, l.shares[2], len(l.grants)/10, "%v", l.shares)
					require.Empty(t, r.log.String())
				})
			})
		}
	}
}

func TestDistantClientGetsPermitsFarBelowTheLimit(t *testing.T) {
	for way, add := range ways {
		t.Run(way, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				l := r.load(ample, ample, time.Second)
				add(l, r.clientWith(away(3*time.Millisecond)))
				add(l, r.clientWith(away(6*time.Millisecond)))
				add(l, r.clientWith(away(far)))
				l.finishWhole()
				require.GreaterOrEqual(t, slices.Min(l.shares), 5, "%v", l.shares)
			})
		})
	}
}

// The turn is hardly ever free, so only the age of its ticket helps the distant client.
func TestCrowdDoesNotKeepTheTurnFromADistantClient(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(ample, ample, 5*time.Second)
		for i := range 30 {
			l.add(r.clientWith(away(far+time.Duration(i)*100*time.Microsecond)), 1, 1)
		}
		l.add(r.clientWith(away(5*far)), 1, 1)
		l.finishWhole()
		require.GreaterOrEqual(t, slices.Min(l.shares), 2, "%v", l.shares)
	})
}

// The most distant client finds a reservation of another Allow each time, and must not take it for a waiter's. The closest
// client hardly ever reserves, and must not be left without permits.
func TestReservationsOfAllowStarveNoClient(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(5, 1, 20*time.Second)
		for _, roundTrip := range []time.Duration{near, far, far, far, far, far, far, 5 * far} {
			l.addAllow(r.clientWith(away(roundTrip)))
		}
		l.finishWhole()
		require.GreaterOrEqual(t, slices.Min(l.shares), 3, "%v", l.shares)
	})
}

func TestRetryAfterIsExactAfterALostSwap(t *testing.T) {
	for _, waits := range []bool{false, true} {
		t.Run(fmt.Sprint("waits=", waits), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				distant := rate.New(r.clientWith(away(5*far)), name, 1, 1)
				require.NoError(t, distant.Allow(r.ctx, "another key")) // connects
				require.NoError(t, rate.New(r.c, name, 1, 1).Allow(r.ctx, tenant))
				if waits {
					require.NoError(t, rate.New(r.c, name, 1, 1).Wait(r.ctx, tenant))
				}
				due := time.Now().Add(time.Second)
				var limited *rate.LimitedError
				require.ErrorAs(t, distant.Allow(r.ctx, tenant), &limited)
				require.InDelta(t, time.Until(due), limited.RetryAfter, float64(time.Millisecond))
			})
		})
	}
}

// countTurns counts the turns that a client gets.
func countTurns(turns *atomic.Int64) grpc.UnaryClientInterceptor {
	return afterSwap(func(_ context.Context, res *pb.TxnResponse) error {
		if givesTurn(res) {
			turns.Add(1)
		}
		return nil
	})
}

func TestTurnsEndWithTheContention(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var turns atomic.Int64
		distant := r.clientWith(away(far), countTurns(&turns))
		l := r.load(50, 20, 2*time.Second)
		l.add(r.clientWith(away(near)), 1, 1)
		for l.ctx.Err() == nil {
			require.NoError(t, rate.New(distant, name, 50, 20).Wait(r.ctx, tenant))
		}
		l.finishWhole()
		require.Positive(t, turns.Swap(0))
		for range 5 {
			time.Sleep(time.Second)
			require.NoError(t, rate.New(r.c, name, 50, 20).Wait(r.ctx, tenant))
			require.NoError(t, rate.New(distant, name, 50, 20).Wait(r.ctx, tenant))
		}
		require.Zero(t, turns.Load())
	})
}

func TestTurnTimesOutNoCallOfAnotherClient(t *testing.T) {
	for way, take := range takes {
		t.Run(way, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				var turns atomic.Int64
				l := r.load(ample, ample, 3*time.Second)
				l.add(r.clientWith(away(5*far), countTurns(&turns)), 1, 1)
				limiter := rate.New(r.clientWith(away(near)), name, ample, ample)
				for l.ctx.Err() == nil {
					require.NoError(t, take(limiter, r.within(100*time.Millisecond), tenant))
					time.Sleep(20 * time.Millisecond)
				}
				l.finishWhole()
				require.Positive(t, turns.Load())
			})
		})
	}
}

// Servers call for each request, with its deadline, while other calls are in progress.
func TestPausedClientTimesOutNoCallOfServers(t *testing.T) {
	for way, take := range takes {
		t.Run(way, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				const timeout = 500 * time.Millisecond
				l := r.load(ample, ample, 2*time.Second)
				var paused atomic.Bool
				l.add(r.clientWith(away(far), onTurn(func(ctx context.Context, _ *pb.TxnResponse) error {
					paused.Store(true)
					<-ctx.Done()
					return nil
				})), 1, 1)
				var servers []*rate.Limiter
				for range 6 {
					servers = append(servers, rate.New(r.clientWith(away(near)), name, ample, ample))
				}
				var calls sync.WaitGroup
				for i := 0; l.ctx.Err() == nil; i++ {
					ctx := r.within(timeout)
					calls.Go(func() {
						began := time.Now()
						assert.NoError(t, take(servers[i%len(servers)], ctx, tenant))
						assert.Less(t, time.Since(began), timeout*3/4)
					})
					time.Sleep(7 * time.Millisecond)
				}
				calls.Wait()
				l.finishWhole()
				require.True(t, paused.Load())
			})
		})
	}
}

func TestDistantClientWithShortDeadlinesGetsPermits(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(50, 20, 3*time.Second)
		l.add(r.clientWith(away(near)), 1, 1)
		time.Sleep(time.Second) // until the burst is used
		limiter := rate.New(r.clientWith(away(far)), name, 50, 20)
		granted := 0
		for l.ctx.Err() == nil {
			if limiter.Wait(r.within(6*far), tenant) == nil {
				granted++
			}
		}
		l.finishWhole()
		require.GreaterOrEqual(t, granted, 10)
	})
}

func TestCloseInAnOutageDoesNotWarnOfATurn(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(50, 1, time.Second)
		l.add(r.clientWith(away(near)), 1, 1)
		hangs := make(chan struct{})
		distant := r.clientWith(away(far), onTurn(func(ctx context.Context, _ *pb.TxnResponse) error {
			close(hangs)
			<-ctx.Done()
			return errLost
		}))
		waited := make(chan error, 1)
		go func() { waited <- rate.New(distant, name, 50, 1).Wait(r.ctx, tenant) }()
		<-hangs
		began := time.Now()
		require.NoError(t, distant.Close())
		require.LessOrEqual(t, time.Since(began), time.Second)
		require.ErrorIs(t, <-waited, client.ErrClosed)
		l.finishWhole()
		require.Empty(t, r.log.String())
	})
}

func TestUncontendedGrantIsOneRequest(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var traffic fixture.Traffic
		c, _ := r.member.ClientWith(traffic.Config())
		for range 10 {
			require.NoError(t, rate.New(c, name, 10, 10).Wait(r.ctx, tenant))
		}
		require.EqualValues(t, 10, traffic.Requests.Load())
		require.Len(t, r.keys(), 1)
	})
}

// onTurn calls fault once, when the cluster has given the client the turn and the response is on its way.
func onTurn(fault func(context.Context, *pb.TxnResponse) error) grpc.UnaryClientInterceptor {
	var once sync.Once
	return afterSwap(func(ctx context.Context, res *pb.TxnResponse) (err error) {
		if givesTurn(res) {
			once.Do(func() { err = fault(ctx, res) })
		}
		return err
	})
}

func givesTurn(res *pb.TxnResponse) bool {
	return slices.ContainsFunc(res.GetResponses(), func(op *pb.ResponseOp) bool {
		nested := op.GetResponseTxn().GetResponses()
		return len(nested) > 0 && nested[0].GetResponsePut() != nil
	})
}

// longestGap returns the longest time between two grants.
func (l *load) longestGap() (longest time.Duration) {
	for i, g := range l.grants[1:] {
		longest = max(longest, g.ended.Sub(l.grants[i].ended))
	}
	return longest
}

func TestPausedClientKeepsTheTurnForThreeSeconds(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(50, 1, 6*time.Second)
		swaps := 0
		l.add(r.clientWith(away(near), afterSwap(func(context.Context, *pb.TxnResponse) error {
			swaps++
			return nil
		})), 1, 1)
		var turn string
		l.add(r.clientWith(away(far), onTurn(func(_ context.Context, res *pb.TxnResponse) error {
			turn = string(res.GetResponses()[2].GetResponseRange().GetKvs()[0].GetValue())
			time.Sleep(4 * time.Second)
			return nil
		})), 1, 1)
		l.finishWhole()
		require.Regexp(t, `^\{"tokens":0,"turn":"00009466\d{11}-[0-9a-f]{8}"\}$`, turn)
		require.InDelta(t, 2.6, l.longestGap().Seconds(), 0.6)
		require.GreaterOrEqual(t, l.shares[1], 5, "the paused client resumes")
		require.Empty(t, r.log.String(), "a pause is not the other clients' fault")
		require.Less(t, swaps, 1000, "the other client pauses between its attempts")
	})
}

func TestClientThatGivesUpReleasesTheTurn(t *testing.T) {
	for _, c := range []struct{ afterResponse, closes bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				l := r.load(50, 1, time.Second)
				l.add(r.clientWith(away(near)), 1, 1)
				ctx, giveUp := context.WithCancel(r.ctx)
				defer giveUp()
				interceptors := []grpc.UnaryClientInterceptor{away(far), onTurn(func(context.Context, *pb.TxnResponse) error {
					giveUp()
					return nil
				})}
				if c.afterResponse {
					slices.Reverse(interceptors)
				}
				distant := r.clientWith(interceptors...)
				require.ErrorIs(t, rate.New(distant, name, 50, 1).Wait(ctx, tenant), context.Canceled)
				if c.closes {
					require.NoError(t, distant.Close())
				}
				l.finishWhole()
				require.Less(t, l.longestGap(), 2*far)
				require.Greater(t, len(l.grants), 45)
			})
		})
	}
}

func TestTurnSurvivesALostResponse(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(50, 1, time.Second)
		l.add(r.clientWith(away(near)), 1, 1)
		l.add(r.clientWith(away(far), onTurn(func(context.Context, *pb.TxnResponse) error { return errLost })), 1, 1)
		l.finishWhole()
		require.Less(t, l.longestGap(), 4*far)
		require.GreaterOrEqual(t, slices.Min(l.shares), 5, "%v", l.shares)
	})
}

func TestTurnsThatAreIgnoredStopNoOtherClient(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(50, 1, 5*time.Second)
		l.add(r.clientWith(away(near), ignoringTurns), 1, 1)
		l.add(r.clientWith(away(near)), 1, 1)
		l.add(r.clientWith(away(5*far)), 1, 1)
		l.finishWhole()
		require.GreaterOrEqual(t, l.shares[1], len(l.grants)/4, "%v", l.shares)
		require.NotEmpty(t, r.log.Lines("other clients always write the key first; upgrade all clients"))
	})
}

func TestNoSpaceForTheTurnFailsNoCall(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		time.Sleep(10 * time.Second) // until the cluster has its version
		require.NoError(t, r.c.SetQuota(r.ctx, turnKey, 1))
		l := r.load(50, 1, 2*time.Second)
		l.addAllow(r.clientWith(away(near)))
		l.addAllow(r.clientWith(away(far)))
		l.finishWhole()
		require.Greater(t, len(l.grants), 90)
	})
}
