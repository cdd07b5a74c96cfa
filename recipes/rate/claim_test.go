package rate_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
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
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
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

// Guarantee of recipes/rate: Turns.
func TestDistantClientGetsATenthOfThePermits(t *testing.T) {
	settings := []struct{ limit, burst int }{{1, 1}, {5, 1}, {50, 1}, {100, 20}}
	for way, add := range ways {
		for _, s := range testrun.Size(settings[2:3], settings, settings) {
			t.Run(fmt.Sprint(way, s), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *rig) {
					const permits = 150
					l := r.load(rate.Limit(s.limit), s.burst, permits*time.Second/time.Duration(s.limit))
					for _, roundTrip := range []time.Duration{near, near, far} {
						add(l, r.clientWith(away(roundTrip)))
					}
					l.finishWhole()
					t.Logf("the distant client got %d of %d permits", l.shares[2], len(l.grants))
					require.GreaterOrEqual(t, len(l.grants), permits*9/10)
					require.GreaterOrEqual(t, l.shares[2], len(l.grants)/10, "%v", l.shares)
					require.Empty(t, r.log.String())
				})
			})
		}
	}
}

// Guarantee of recipes/rate: Turns.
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

// There are more claims than one swap fulfills.
//
// Guarantee of recipes/rate: Turns.
func TestCrowdDoesNotStarveADistantClient(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "its 31 clients take a second of CPU time")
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

func TestClientsThatEachCallOnceFulfillClaims(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(ample, ample, 2*time.Second)
		l.add(r.clientWith(away(5*far)), 1, 1)
		for l.ctx.Err() == nil {
			c := r.member.Client()
			require.NoError(t, rate.New(c, name, ample, ample).Wait(r.ctx, tenant))
			require.NoError(t, c.Close())
			time.Sleep(far)
		}
		l.finishWhole()
		require.GreaterOrEqual(t, l.shares[0], 3)
	})
}

func TestOneCanceledCallDoesNotStarveADistantAllow(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(2, 1, 30*time.Second)
		l.addAllow(r.clientWith(away(near)))
		ctx, giveUp := context.WithCancel(r.ctx)
		defer giveUp()
		distant := r.clientWith(away(far), onClaim(func(context.Context) error {
			giveUp()
			return nil
		}))
		for ctx.Err() == nil {
			time.Sleep(530 * time.Millisecond)
			_ = rate.New(distant, name, 2, 1).Allow(ctx, tenant)
		}
		l.addAllow(distant)
		l.finishWhole()
		require.GreaterOrEqual(t, l.shares[1], 8, "%v", l.shares)
	})
}

// There is always a claim, so the closest client must not let each one precede its own calls.
func TestClaimsOfAllowStarveNoClient(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(5, 1, 20*time.Second)
		for _, roundTrip := range []time.Duration{near, far, far, far, far, far, far, 5 * far} {
			l.addAllow(r.clientWith(away(roundTrip)))
		}
		l.finishWhole()
		require.GreaterOrEqual(t, slices.Min(l.shares), 3, "%v", l.shares)
	})
}

// A Wait needs the time of one permit at most, as if no Allow had a claim.
//
// Guarantee of recipes/rate: Precedence.
func TestClaimsOfAllowDelayNoWaiter(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(5, 1, 15*time.Second)
		for _, roundTrip := range []time.Duration{near, far, far, far, 5 * far} {
			l.addAllow(r.clientWith(away(roundTrip)))
		}
		for l.ctx.Err() == nil {
			time.Sleep(730 * time.Millisecond)
			require.NoError(t, rate.New(r.c, name, 5, 1).Wait(r.within(201*time.Millisecond), tenant))
		}
		l.finishWhole()
	})
}

func TestAllowThatLosesEachRarePermitLogsAWarning(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(0.5, 1, 2*time.Minute)
		l.addAllow(r.clientWith(away(near)))
		l.addAllow(r.clientWith(away(2 * far)))
		l.finishWhole()
		require.Zero(t, l.shares[1])
		require.NotEmpty(t, r.log.Lines("use Wait"))
	})
}

// outrun returns a distant limiter that has lost so often that its next AllowN waits. The bucket is empty.
func (r *rig) outrun(limit rate.Limit, burst, permits int) *rate.Limiter {
	closer := rate.New(r.clientWith(ignoringClaims), name, limit, burst)
	distant := rate.New(r.clientWith(away(100*time.Millisecond)), name, limit, burst)
	refill := time.Duration(float64(burst) / float64(limit) * float64(time.Second))
	for i := range 3 {
		r.member.Elapse(refill + time.Millisecond)
		require.NoError(r.t, closer.AllowN(r.ctx, tenant, burst))
		if i < 2 {
			require.ErrorIs(r.t, distant.AllowN(r.ctx, tenant, permits), rate.ErrLimited)
		}
	}
	return distant
}

func TestWaitingAllowLeavesAReservationToItsWait(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		distant := r.outrun(2, 1, 1)
		allowed := make(chan error, 1)
		go func() { allowed <- distant.Allow(r.ctx, tenant) }()
		time.Sleep(250 * time.Millisecond)
		require.Empty(t, allowed)
		require.NoError(t, distant.Wait(r.within(600*time.Millisecond), tenant))
		require.ErrorIs(t, <-allowed, rate.ErrLimited)
	})
}

func TestWaitingAllowKeepsNoPermitsFromSmallerCalls(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		distant := r.outrun(20, 16, 15)
		allowed := make(chan error, 1)
		go func() { allowed <- distant.AllowN(r.ctx, tenant, 15) }()
		time.Sleep(400 * time.Millisecond)
		require.Empty(t, allowed)
		require.NoError(t, distant.Allow(r.ctx, tenant))
		require.NoError(t, <-allowed)
	})
}

func TestAllowSeldomWaitsForMorePermitsThanOthersLeave(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(5, 5, 20*time.Second)
		l.addAllow(r.clientWith(away(near)))
		time.Sleep(time.Second)
		distant := rate.New(r.clientWith(away(far)), name, 5, 5)
		calls, slow := 0, 0
		for l.ctx.Err() == nil {
			began := time.Now()
			_ = distant.AllowN(r.ctx, tenant, 2) // it gets permits when the load has ended
			calls++
			if time.Since(began) > 5*far {
				slow++
			}
			time.Sleep(400 * time.Millisecond)
		}
		l.finishWhole()
		require.Less(t, slow, calls/3)
	})
}

// Each client loses a swap for every permit that another one takes.
func TestCloseClientsAreRefusedAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(2, 1, 5*time.Second)
		for range 4 {
			limiter := rate.New(r.clientWith(away(near)), name, 2, 1)
			l.start(1, 1, func() error {
				began := time.Now()
				err := limiter.Allow(l.ctx, tenant)
				assert.LessOrEqual(t, time.Since(began), 10*near)
				return err
			})
		}
		l.finishWhole()
		require.EqualValues(t, 1+len(l.grants), must(r.c.Get(r.ctx, stored)).Revision, "no claim is stored")
	})
}

// Waiters wake together for each permit, so most of them lose twice in a row.
func TestCloseWaitersStoreNoClaims(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(1, 1, 20*time.Second)
		for range 10 {
			l.add(r.clientWith(away(near)), 1, 1)
		}
		l.finishWhole()
		require.Less(t, must(r.c.Get(r.ctx, stored)).Revision, client.Revision(2*len(l.grants)))
	})
}

func TestCanceledCallWithdrawsItsClaim(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		distant := r.outrun(2, 1, 1)
		allowed := make(chan error, 1)
		go func() { allowed <- distant.Allow(r.canceledAfter(250*time.Millisecond), tenant) }()
		time.Sleep(200 * time.Millisecond)
		require.Len(t, r.keys(), 2)
		require.ErrorIs(t, <-allowed, context.Canceled)
		time.Sleep(100 * time.Millisecond)
		require.Len(t, r.keys(), 1)
	})
}

// A call stops waiting well before its deadline. A claim that lasted longer would get permits that no call takes.
func TestRefusedAllowsWasteNoPermits(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it needs 20 clients")
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(10, 10, 10*time.Second)
		l.mayTimeOut = true
		var timeouts atomic.Int64
		for i := range 20 {
			limiter := rate.New(r.clientWith(away(far)), name, 10, 10)
			random := rand.New(rand.NewPCG(1, uint64(i)))
			l.start(1, 1, func() error {
				backoff.Sleep(l.ctx, time.Duration(random.IntN(200))*time.Millisecond)
				err := limiter.Allow(r.within(250*time.Millisecond), tenant)
				if errors.Is(err, context.DeadlineExceeded) {
					timeouts.Add(1)
				}
				return err
			})
		}
		l.finishWhole()
		require.GreaterOrEqual(t, len(l.grants), 100, "%v", l.shares)
		require.Less(t, timeouts.Load(), int64(40), "calls are refused before their deadlines")
	})
}

func TestWaitingAllowKeepsItsStoredClaim(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(5, 1, 10*time.Second)
		l.addAllow(r.clientWith(away(near)))
		for range 10 {
			l.addAllow(r.clientWith(away(far)))
		}
		l.finishWhole()
		revision := must(r.c.Get(r.ctx, stored)).Revision
		require.Less(t, int(revision), 8*len(l.grants))
	})
}

func TestCanceledAllowsWasteFewPermits(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(2, 2, 50*time.Second)
		l.addAllow(r.clientWith(away(near)))
		for range 5 {
			limiter := rate.New(r.clientWith(away(far)), name, 2, 2)
			l.start(1, 1, func() error {
				err := limiter.Allow(r.canceledAfter(250*time.Millisecond), tenant)
				if errors.Is(err, context.Canceled) {
					return &rate.LimitedError{} // so that the caller calls again
				}
				return err
			})
		}
		l.finishWhole()
		require.GreaterOrEqual(t, len(l.grants), 88, "%v", l.shares)
	})
}

func TestLeftoverClaimFailsOneSwap(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.clientWith(away(far)), name, 5, 1)
		require.NoError(t, limiter.Allow(r.ctx, tenant))
		r.putClaim("expired", -time.Second)
		time.Sleep(250 * time.Millisecond)
		require.ErrorIs(t, limiter.Allow(r.within(far+near), tenant), context.DeadlineExceeded)
		time.Sleep(250 * time.Millisecond)
		require.NoError(t, limiter.Allow(r.within(far+near), tenant))
		require.Len(t, r.keys(), 1)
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

func TestDistantClientsLeaveNoPermitsUnused(t *testing.T) {
	for way, add := range ways {
		t.Run(way, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				l := r.load(50, 1, 4*time.Second)
				for _, roundTrip := range []time.Duration{near, near, far, 2 * far, 3 * far, 5 * far} {
					add(l, r.clientWith(away(roundTrip)))
				}
				l.finishWhole()
				require.GreaterOrEqual(t, len(l.grants), 190, "%v", l.shares)
				require.GreaterOrEqual(t, slices.Min(l.shares), 4, "%v", l.shares)
			})
		})
	}
}

func countClaims(stored *atomic.Int64) grpc.UnaryClientInterceptor {
	return afterSwap(func(_ context.Context, res *pb.TxnResponse) error {
		if storesClaim(res) {
			stored.Add(1)
		}
		return nil
	})
}

func countLeaseRequests(sent *atomic.Int64) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if _, ok := req.(*pb.LeaseGrantRequest); ok {
			sent.Add(1)
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
}

func TestWaiterEndsTheClaimsOfAllow(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var stored, leaseRequests atomic.Int64
		distant := r.clientWith(countLeaseRequests(&leaseRequests), away(far), countClaims(&stored))
		allows := r.load(100, 1, time.Second)
		allows.addAllow(r.clientWith(away(near)))
		allows.addAllow(distant)
		waits := r.load(100, 1, 5*time.Second)
		time.Sleep(900 * time.Millisecond)
		require.Positive(t, stored.Load())
		waits.add(r.clientWith(away(near)), 1, 1)
		allows.finishWhole()

		time.Sleep(2 * far)
		stored.Store(0)
		limiter := rate.New(distant, name, 100, 1)
		began := time.Now()
		require.ErrorIs(t, limiter.Allow(r.ctx, tenant), rate.ErrLimited)
		require.LessOrEqual(t, time.Since(began), time.Second+2*far)
		refused := 0
		for range 10 {
			leaseRequests.Store(0)
			err := limiter.Allow(r.within(6*far), tenant)
			if errors.Is(err, rate.ErrLimited) {
				refused++
			} else {
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Positive(t, leaseRequests.Load(), "a refusal precedes the deadline, unless a swap needs a new lease")
			}
			time.Sleep(far)
		}
		require.GreaterOrEqual(t, refused, 7, "a lease is used for a second")
		waits.finishWhole()
		require.Zero(t, stored.Load())
	})
}

// lightWaiters starts two waiters that take less than a third of the rate. They call at nearly the same time, so the second
// one reserves.
func (r *rig) lightWaiters(d time.Duration) *load {
	waits := r.load(100, 1, d)
	for range 2 {
		limiter := rate.New(r.clientWith(away(near)), name, waits.limit, waits.burst)
		ticker := time.NewTicker(67 * time.Millisecond)
		r.t.Cleanup(ticker.Stop)
		waits.start(1, 1, func() error {
			<-ticker.C
			return limiter.Wait(waits.ctx, tenant)
		})
	}
	return waits
}

func TestDistantAllowGetsWhatWaitersLeave(t *testing.T) {
	const roundTrip = 20 * time.Millisecond
	for _, timeout := range []time.Duration{time.Minute, roundTrip * 7 / 2} {
		t.Run(timeout.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				waits := r.lightWaiters(4 * time.Second)
				distant := rate.New(r.clientWith(away(roundTrip)), name, waits.limit, waits.burst)
				granted := 0
				for range 20 {
					time.Sleep(100 * time.Millisecond)
					if distant.Allow(r.within(timeout), tenant) == nil {
						granted++
					}
				}
				waits.finishWhole()
				require.GreaterOrEqual(t, granted, 10)
			})
		})
	}
}

// The first swap loses to the closer client's reservation. The second one wins before the Wait needs a claim.
func TestDistantAllowTriesAgainBesideItsClientsWait(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		closer := rate.New(r.c, name, 100, 1)
		distant := rate.New(r.clientWith(away(far)), name, 100, 1)

		// Both calls begin during an earlier one, so that one swap is sent for both.
		allowed := make(chan error, 1)
		waited := make(chan error, 1)
		require.NoError(t, distant.Allow(r.ctx, tenant))
		time.Sleep(100 * time.Millisecond)
		time.AfterFunc(near, func() { allowed <- distant.Allow(r.ctx, tenant) })
		time.AfterFunc(2*near, func() { waited <- distant.Wait(r.ctx, tenant) })
		require.NoError(t, distant.Allow(r.ctx, tenant))

		require.NoError(t, closer.Wait(r.ctx, tenant))
		require.NoError(t, closer.Wait(r.ctx, tenant))

		require.NoError(t, <-allowed)
		require.NoError(t, <-waited)
	})
}

func TestDistantAllowLeavesItsClientsClaimToWait(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		const waiter, allower = 1, 2
		l := r.load(100, 20, 10*time.Second)
		l.add(r.clientWith(away(near)), 1, 1)
		distant := r.clientWith(away(80 * time.Millisecond))
		l.add(distant, 1, 1)
		l.start(4, 1, func() error {
			time.Sleep(100 * time.Millisecond)
			return rate.New(distant, name, l.limit, l.burst).Allow(l.ctx, tenant)
		})
		l.finishWhole()
		require.Greater(t, l.shares[waiter], l.shares[allower])
	})
}

func TestClaimsEndWithTheContention(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var stored atomic.Int64
		distant := r.clientWith(away(far), countClaims(&stored))
		l := r.load(50, 20, 2*time.Second)
		l.add(r.clientWith(away(near)), 1, 1)
		for l.ctx.Err() == nil {
			require.NoError(t, rate.New(distant, name, 50, 20).Wait(r.ctx, tenant))
		}
		l.finishWhole()
		require.NoError(t, rate.New(distant, name, 50, 20).Wait(r.ctx, tenant))
		require.Positive(t, stored.Swap(0))
		require.Len(t, r.keys(), 1)
		for range 5 {
			time.Sleep(time.Second)
			require.NoError(t, rate.New(r.c, name, 50, 20).Wait(r.ctx, tenant))
			require.NoError(t, rate.New(distant, name, 50, 20).Wait(r.ctx, tenant))
		}
		require.Zero(t, stored.Load())
	})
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

// onClaim calls fault once, when the cluster has stored the client's claim and the response is on its way.
func onClaim(fault func(context.Context) error) grpc.UnaryClientInterceptor {
	return once(storesClaim, fault)
}

// once calls fault before the first response to a swap that matches.
func once(matches func(*pb.TxnResponse) bool, fault func(context.Context) error) grpc.UnaryClientInterceptor {
	var first sync.Once
	return afterSwap(func(ctx context.Context, res *pb.TxnResponse) (err error) {
		if matches(res) {
			first.Do(func() { err = fault(ctx) })
		}
		return err
	})
}

func storesClaim(res *pb.TxnResponse) bool {
	return slices.ContainsFunc(res.GetResponses(), func(op *pb.ResponseOp) bool {
		nested := op.GetResponseTxn().GetResponses()
		return len(nested) > 0 && nested[0].GetResponsePut() != nil
	})
}

func fetchesGrant(res *pb.TxnResponse) bool {
	return slices.ContainsFunc(res.GetResponses(), func(op *pb.ResponseOp) bool { return op.GetResponseTxn().GetSucceeded() })
}

// storesGrant reports whether a swap has written another key beside the bucket.
func storesGrant(res *pb.TxnResponse) bool {
	puts := 0
	for _, op := range res.GetResponses() {
		if op.GetResponsePut() != nil {
			puts++
		}
	}
	return puts > 1
}

// longestGap returns the longest time between two grants.
func (l *load) longestGap() (longest time.Duration) {
	for i, g := range l.grants[1:] {
		longest = max(longest, g.ended.Sub(l.grants[i].ended))
	}
	return longest
}

// Guarantee of recipes/rate: Turns.
func TestPausedClientDelaysNoOther(t *testing.T) {
	for way, add := range ways {
		t.Run(way, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				l := r.load(50, 1, 4*time.Second)
				add(l, r.clientWith(away(near)))
				add(l, r.clientWith(away(far), onClaim(func(context.Context) error {
					time.Sleep(2 * time.Second)
					return nil
				})))
				l.finishWhole()
				require.Less(t, l.longestGap(), 3*far)
				require.GreaterOrEqual(t, len(l.grants), 195)
				require.GreaterOrEqual(t, l.shares[1], 5, "the paused client resumes")
				require.Empty(t, r.log.String())
			})
		})
	}
}

func TestClientThatGivesUpCostsOnePermit(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(50, 1, time.Second)
		l.add(r.clientWith(away(near)), 1, 1)
		ctx, giveUp := context.WithCancel(r.ctx)
		defer giveUp()
		distant := r.clientWith(away(far), onClaim(func(context.Context) error {
			giveUp()
			return nil
		}))
		require.ErrorIs(t, rate.New(distant, name, 50, 1).Wait(ctx, tenant), context.Canceled)
		require.NoError(t, distant.Close())
		l.finishWhole()
		require.GreaterOrEqual(t, len(l.grants), 49)
		time.Sleep(20 * time.Second)
		require.Empty(t, r.keys())
	})
}

func TestCallsThatAreCanceledSoonWasteNoPermits(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(50, 1, 3*time.Second)
		l.add(r.clientWith(away(near)), 1, 1)
		limiter := rate.New(r.clientWith(away(2*far)), name, 50, 1)
		var calls sync.WaitGroup
		for l.ctx.Err() == nil {
			time.Sleep(far)
			ctx := r.canceledAfter(3 * far)
			calls.Go(func() { _ = limiter.Wait(ctx, tenant) })
		}
		calls.Wait()
		l.finishWhole()
		require.GreaterOrEqual(t, len(l.grants), 145)
	})
}

func TestClaimSurvivesALostResponse(t *testing.T) {
	loseResponse := func(context.Context) error { return errLost }
	for step, matches := range map[string]func(*pb.TxnResponse) bool{"claim": storesClaim, "grant": storesGrant, "fetch": fetchesGrant} {
		t.Run(step, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				l := r.load(50, 1, time.Second)
				l.add(r.clientWith(away(near), once(matches, loseResponse)), 1, 1)
				l.add(r.clientWith(away(far), once(matches, loseResponse)), 1, 1)
				l.finishWhole()
				require.GreaterOrEqual(t, len(l.grants), 47)
				require.GreaterOrEqual(t, slices.Min(l.shares), 5, "%v", l.shares)
			})
		})
	}
}

// putClaim stores a claim for one permit, which may be due within a minute.
func (r *rig) putClaim(id string, lifetime time.Duration) {
	now := time.Now()
	value := fmt.Appendf(nil, `{"tokens":1,"least":1,"due_by":%d,"at":%d,"expires":%d,"ttl":4}`,
		now.Add(time.Minute).UnixMicro(), now.UnixMicro(), now.Add(lifetime).UnixMicro())
	must(r.c.Put(r.ctx, claims+id, value))
}

func TestWinnerFulfillsClaimsInTheirOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.putClaim("b", time.Minute)
		r.putClaim("expired", -time.Second)
		r.putClaim("a", time.Minute)
		must(r.c.Put(r.ctx, claims+"damaged", []byte(`{"tokens":-5,"least":-5,"at":1}`)))
		limiter := rate.New(r.c, name, 1, 2)
		require.NoError(t, limiter.Allow(r.ctx, tenant))

		found := make(map[string]string)
		for _, kv := range r.keys() {
			found[kv.Key] = string(kv.Value)
		}
		require.Len(t, found, 3, "%v", found)
		require.Contains(t, found[stored], `{"tokens":-1,`)
		require.Equal(t, fmt.Sprintf(`{"tokens":0,"at":%d,"permits":1}`, time.Now().UnixMicro()), found[grants+"b"])
		require.Equal(t, fmt.Sprintf(`{"tokens":-1,"at":%d,"permits":1}`, time.Now().UnixMicro()), found[grants+"a"])
	})
}

// A refund would let the client's next permit be due together with the one that it has granted.
func TestCanceledCallReturnsNoPermitsBeforeAGrant(t *testing.T) {
	for _, inSwap := range []bool{false, true} {
		t.Run(fmt.Sprint("inSwap=", inSwap), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				const period = 100 * time.Millisecond
				ctx, giveUp := context.WithCancel(r.ctx)
				defer giveUp()
				c := r.clientWith(once(storesGrant, func(ctx context.Context) error {
					time.AfterFunc(period/10, giveUp)
					if inSwap {
						<-ctx.Done()
					}
					return ctx.Err()
				}))
				limiter := rate.New(c, name, rate.Every(period), 1)
				require.NoError(t, limiter.Wait(r.ctx, tenant)) // empties the bucket
				r.putClaim("a", time.Minute)
				began := time.Now()
				require.ErrorIs(t, limiter.Wait(ctx, tenant), context.Canceled)
				time.Sleep(period) // until the canceled call's permit has lapsed
				require.NoError(t, limiter.Wait(r.ctx, tenant))
				require.InDelta(t, 3*period, time.Since(began), float64(time.Millisecond))
			})
		})
	}
}

// The other client has reserved its next permit meanwhile, so a refund would let two permits be due together.
func TestCanceledCallReturnsNoPermitsOfItsGrant(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		const period = 20 * time.Millisecond
		others := r.load(rate.Every(period), 1, time.Minute)
		var stop context.CancelFunc
		others.ctx, stop = context.WithCancel(others.ctx)
		defer stop()
		for range 20 {
			others.add(r.clientWith(away(near)), 1, 1)
		}
		time.Sleep(5 * period)
		ctx, giveUp := context.WithCancel(r.ctx)
		defer giveUp()
		var bucket struct {
			Tokens float64
			At     int64
		}
		distant := rate.New(r.clientWith(away(far), once(fetchesGrant, func(context.Context) error {
			stop()
			time.AfterFunc(far, giveUp)
			return json.Unmarshal(must(r.c.GetOne(r.ctx, stored)).Value, &bucket)
		})), name, rate.Every(period), 1)
		require.ErrorIs(t, distant.Wait(ctx, tenant), context.Canceled)
		others.finishWhole()

		lastDue := time.UnixMicro(bucket.At).Add(time.Duration(-bucket.Tokens * float64(period)))
		time.Sleep(time.Until(lastDue) + time.Microsecond)
		require.NoError(t, distant.Wait(r.ctx, tenant))
		require.NoError(t, json.Unmarshal(must(r.c.GetOne(r.ctx, stored)).Value, &bucket))
		require.InDelta(t, -1, bucket.Tokens, 0.01)
	})
}

func TestClaimIsFulfilledOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.c, name, 0.5, 10)
		require.NoError(t, limiter.WaitN(r.ctx, tenant, 9))
		other := rate.New(r.clientWith(ignoringClaims), name, 100, 1)
		require.NoError(t, other.Wait(r.ctx, tenant))
		r.putClaim("a", time.Minute)
		require.ErrorIs(t, limiter.Allow(r.ctx, tenant), rate.ErrLimited) // loses a swap, which reads the claim
		require.NoError(t, other.Wait(r.ctx, tenant))
		must(r.c.Delete(r.ctx, claims+"a")) // as if that client had fulfilled it
		time.Sleep(1100 * time.Millisecond)
		require.ErrorIs(t, limiter.AllowN(r.ctx, tenant, 10), rate.ErrLimited) // reads only the bucket
		require.NoError(t, limiter.Wait(r.ctx, tenant))
		require.Len(t, r.keys(), 1)
	})
}

func TestDistantClientWithAWrongClockGetsPermits(t *testing.T) {
	cases := []int{0, 1}
	for _, wrong := range testrun.Size(cases[1:], cases, cases) {
		t.Run(fmt.Sprint(wrong), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				l := r.load(ample, ample, time.Second)
				clients := []*client.Client{r.clientWith(away(near)), r.clientWith(away(far))}
				rate.SetClockAhead(clients[wrong], name, 10*time.Second)
				for _, c := range clients {
					l.add(c, 1, 1)
					time.Sleep(100 * time.Millisecond) // so that the distant client does not win the first swap
				}
				l.finishWhole()
				require.GreaterOrEqual(t, slices.Min(l.shares), 10, "%v", l.shares)
			})
		})
	}
}

func TestClaimsThatAreIgnoredStopNoOtherClient(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(50, 1, 5*time.Second)
		l.add(r.clientWith(away(near), ignoringClaims), 1, 1)
		l.add(r.clientWith(away(5*far)), 1, 1)
		l.finishWhole()
		require.GreaterOrEqual(t, l.shares[0], 245, "%v", l.shares)
		require.NotEmpty(t, r.log.Lines("other clients always write the key first; upgrade all clients"))
	})
}

func TestNoSpaceForClaimsOrGrantsFailsNoCall(t *testing.T) {
	for _, prefix := range []string{claims, grants} {
		t.Run(prefix, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				time.Sleep(10 * time.Second) // until the cluster has its version
				require.NoError(t, r.c.SetQuota(r.ctx, prefix, 1))
				l := r.load(50, 1, 2*time.Second)
				l.addAllow(r.clientWith(away(near)))
				l.addAllow(r.clientWith(away(far)))
				l.finishWhole()
				require.Greater(t, len(l.grants), 90)
			})
		})
	}
}
