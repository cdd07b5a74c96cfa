package rate_test

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/server"
)

var hourly = rate.Every(time.Hour)

// Guarantee of recipes/rate: Stored first.
func TestAllowSucceedsAfterRetryAfter(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.c, name, 3, 4)
		require.NoError(t, limiter.AllowN(r.ctx, tenant, 3))
		before := r.keys()
		require.Equal(t, stored, before[0].Key)
		require.Regexp(t, `^\{"tokens":1,"at":9466\d{11},"id":\d+,"ttl":4\}$`, string(before[0].Value))

		var limited *rate.LimitedError
		require.ErrorAs(t, limiter.AllowN(r.ctx, tenant, 2), &limited)
		require.InDelta(t, 1.0/3, limited.RetryAfter.Seconds(), 0.01)
		require.Equal(t, before, r.keys(), "a refusal writes nothing")
		time.Sleep(limited.RetryAfter)
		require.NoError(t, limiter.AllowN(r.ctx, tenant, 2))
		require.ErrorIs(t, rate.New(r.member.Client(), name, 3, 4).Allow(r.ctx, tenant), rate.ErrLimited)
	})
}

func TestInvalidRatesAreRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		for _, limit := range []rate.Limit{0, -1, rate.Every(0), rate.Every(-time.Second), rate.Limit(math.NaN())} {
			require.ErrorIs(t, rate.New(r.c, name, limit, 1).Wait(r.ctx, tenant), rate.ErrOption)
		}
		require.ErrorContains(t, rate.New(r.c, name, 1, 0).Allow(r.ctx, tenant), "the burst is 0")
		require.ErrorIs(t, rate.New(r.c, name, 1, 2).WaitN(r.ctx, tenant, 3), rate.ErrOption)
		require.ErrorIs(t, rate.New(r.c, name, 1, 2).AllowN(r.ctx, tenant, -1), rate.ErrOption)
		require.NoError(t, rate.New(r.c, name, 1, 2).AllowN(r.ctx, tenant, 0))
		require.Empty(t, r.keys())
	})
}

func TestExtremeRates(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		for _, limit := range []rate.Limit{rate.Every(math.MaxInt64), math.SmallestNonzeroFloat64} {
			once := rate.New(r.c, fmt.Sprint(limit), limit, 1)
			require.NoError(t, once.Wait(r.ctx, tenant))
			require.Greater(t, queue.DirectiveOf(once.Allow(r.ctx, tenant)).Delay, 1000*time.Hour)
			require.ErrorIs(t, once.Wait(r.canceledAfter(time.Second), tenant), context.Canceled)
		}
		unlimited := rate.New(r.c, name, math.MaxFloat64, math.MaxInt)
		require.NoError(t, unlimited.WaitN(r.ctx, tenant, math.MaxInt))
		require.NoError(t, unlimited.WaitN(r.ctx, tenant, math.MaxInt))
	})
}

func TestEachNamespaceNameAndKeyHasItsOwnBucket(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		texts := []string{"", "a", "a/", "/a", "\xff\x00", strings.Repeat("x", 5000)}
		for _, c := range []*client.Client{r.c, r.c.Namespace("shop/")} {
			for _, name := range texts {
				for _, key := range texts {
					require.NoError(t, rate.New(c, name, hourly, 1).Allow(r.ctx, key))
					require.ErrorIs(t, rate.New(c, name, hourly, 1).Allow(r.ctx, key), rate.ErrLimited)
				}
			}
		}
	})
}

func TestChangedRateAppliesAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		require.NoError(t, rate.New(r.c, name, hourly, 1).Wait(r.ctx, tenant))
		require.NoError(t, rate.New(r.c, name, 10, 1).Wait(r.within(200*time.Millisecond), tenant))
	})
}

func TestSmallBurstDoesNotRefillALargeOne(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		large := rate.New(r.c, name, 1, 100)
		require.NoError(t, large.AllowN(r.ctx, tenant, 100))
		require.NoError(t, rate.New(r.c, name, 1, 1).Wait(r.ctx, tenant))
		time.Sleep(30 * time.Second)
		require.ErrorIs(t, large.AllowN(r.ctx, tenant, 50), rate.ErrLimited)
	})
}

func TestRevokedLeaseResetsTheKeyWithinASecond(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.c, name, hourly, 1)
		require.NoError(t, limiter.Allow(r.ctx, tenant))
		require.NoError(t, r.c.Revoke(r.ctx, r.keys()[0].Lease))
		require.NoError(t, limiter.Allow(r.ctx, "another key"))
		time.Sleep(time.Second)
		require.NoError(t, limiter.Allow(r.ctx, tenant))
	})
}

func TestForeignValueIsNotOverwritten(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		for _, value := range []string{"", "1.08", `{"euro":1.08}`, `{"at":9223372036854775807}`} {
			must(r.c.Put(r.ctx, stored, []byte(value)))
			require.ErrorContains(t, rate.New(r.c, name, 1, 1).Wait(r.ctx, tenant), stored)
			require.Equal(t, value, string(r.keys()[0].Value))
		}
	})
}

func TestNothingIsReservedBeyondADeadline(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.c, name, 1, 1)
		require.NoError(t, limiter.Wait(r.ctx, tenant))
		before := r.keys()
		require.ErrorIs(t, limiter.Wait(r.within(900*time.Millisecond), tenant), context.DeadlineExceeded)
		require.Equal(t, before, r.keys())
	})
}

func TestCanceledWaitsLoseNoPermits(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.c, name, rate.Every(5*time.Second), 1)
		granted := 0
		for start := time.Now(); time.Since(start) < 54*time.Second; time.Sleep(200 * time.Millisecond) {
			if limiter.Wait(r.canceledAfter(130*time.Millisecond), tenant) == nil {
				granted++
			}
		}
		require.Equal(t, 11, granted)
	})
}

func TestCanceledLargeWaitDelaysNoSmallCall(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.c, name, 1, 100)
		require.NoError(t, limiter.WaitN(r.ctx, tenant, 100))
		require.ErrorIs(t, limiter.WaitN(r.canceledAfter(time.Minute), tenant, 100), context.Canceled)
		require.NoError(t, limiter.AllowN(r.ctx, tenant, 59))
		require.ErrorIs(t, limiter.AllowN(r.ctx, tenant, 2), rate.ErrLimited)
	})
}

func TestSmallerCallKeepsTheTurnOfACanceledOne(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.c, name, 10, 5)
		require.NoError(t, limiter.WaitN(r.ctx, tenant, 5))
		for _, c := range []*client.Client{r.c, r.member.Client()} {
			require.ErrorIs(t, rate.New(c, name, 10, 5).WaitN(r.canceledAfter(10*time.Millisecond), tenant, 5), context.Canceled)
		}
		require.NoError(t, limiter.Wait(r.within(200*time.Millisecond), tenant))
	})
}

func TestCallWithoutTimeForASecondWriteKeepsLatePermits(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.faultyClient(func(context.Context) error {
			time.Sleep(2 * time.Second)
			return nil
		}), name, 10, 10)
		require.NoError(t, limiter.Allow(r.within(3*time.Second), "a"))
		require.NoError(t, limiter.Wait(r.within(3*time.Second), "b"))
	})
}

func TestOnlyPermitSurvivesAFaultOfItsResponse(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		faults := make(chan func(context.Context) error, 1)
		limiter := rate.New(r.faultyClient(func(ctx context.Context) error {
			select {
			case fault := <-faults:
				return fault(ctx)
			default:
				return nil
			}
		}), name, hourly, 1)

		faults <- func(context.Context) error { return errLost }
		require.NoError(t, limiter.Allow(r.ctx, "lost"))
		require.ErrorIs(t, limiter.Allow(r.ctx, "lost"), rate.ErrLimited)

		faults <- func(ctx context.Context) error {
			<-ctx.Done()
			return errLost
		}
		require.ErrorIs(t, limiter.Allow(r.within(time.Second), "late"), client.ErrUnavailable)
		require.NoError(t, limiter.Allow(r.ctx, "late"))
		require.ErrorIs(t, limiter.Allow(r.ctx, "late"), rate.ErrLimited)
	})
}

// Guarantee of recipes/rate: Stored first.
func TestAllowInAnOutageTakesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.c, name, hourly, 2)
		require.NoError(t, limiter.Allow(r.ctx, tenant))
		r.cut(2 * time.Second)
		require.ErrorIs(t, limiter.Allow(r.within(time.Second), tenant), client.ErrUnavailable)
		time.Sleep(30 * time.Second)
		require.NoError(t, rate.New(r.member.Client(), name, hourly, 2).Allow(r.ctx, tenant))
	})
}

func TestCloseEndsAWaitForPermits(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limiter := rate.New(r.c, name, hourly, 1)
		require.NoError(t, limiter.Wait(r.ctx, tenant))
		time.AfterFunc(time.Second, func() { assert.NoError(t, r.c.Close()) })
		require.ErrorIs(t, limiter.Wait(r.within(2*time.Second), tenant), client.ErrClosed)
		require.ErrorIs(t, limiter.Allow(r.ctx, tenant), client.ErrClosed)
	})
}

// Guarantee of recipes/rate: Stored first.
func TestOnlyCallersWithReserveGetPermitsInAFullStore(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		time.Sleep(10 * time.Second) // until the cluster has its version
		for i := range 20 {
			must(r.c.Put(client.WithReserve(r.ctx), "fill/"+strconv.Itoa(i), make([]byte, 64<<10)))
		}
		limiter := rate.New(r.c, name, 10, 10)
		require.ErrorIs(t, limiter.Allow(r.ctx, tenant), client.ErrNoSpace)
		waited := make(chan error, 1)
		go func() { waited <- limiter.Wait(r.ctx, tenant) }()
		time.Sleep(30 * time.Second)
		require.Empty(t, waited)
		require.NotEmpty(t, r.log.Lines("cannot take permits; waiting"))

		require.NoError(t, limiter.Allow(client.WithReserve(r.ctx), tenant))
		require.ErrorIs(t, limiter.Allow(r.ctx, "another key"), client.ErrNoSpace)
		must(r.c.Delete(r.ctx, "fill/", client.Prefix()))
		require.NoError(t, <-waited)
	}, func(conf *server.Config) { conf.QuotaBytes = 1 << 20 })
}

// Guarantee of recipes/rate: Idle keys.
func TestIdleKeysLeaveTheStoreAndTheClient(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		const callers, each = 100, rate.IdleMax/100 + 5
		var wg sync.WaitGroup
		for caller := range callers {
			wg.Go(func() {
				for i := range each {
					assert.NoError(t, rate.New(r.c, name, 1, 10).AllowN(r.ctx, fmt.Sprint(caller, i), 10))
				}
			})
		}
		wg.Wait()
		synctest.Wait()
		require.Equal(t, rate.IdleMax, rate.CachedKeys(r.c))
		time.Sleep(10 * time.Second)
		require.Len(t, r.keys(), callers*each)
		time.Sleep(6 * time.Second)
		require.Empty(t, r.keys())
		time.Sleep(3 * time.Minute)
		require.Zero(t, rate.CachedKeys(r.c))
	})
}

func TestLimitedJobsSnoozeOnceAndFreeTheirSlots(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		const jobs = 100
		q := must(queue.Open[string](r.ctx, r.c, "sync", queue.WithShards(1)))
		for range jobs {
			must(q.Enqueue(r.ctx, tenant, queue.Attempts(1)))
		}
		must(q.Enqueue(r.ctx, "small tenant"))

		ctx, stop := context.WithTimeout(r.ctx, 12*time.Second)
		defer stop()
		start := time.Now()
		var calls, done atomic.Int64
		require.NoError(t, q.Run(ctx, func(ctx context.Context, j *queue.Job[string]) error {
			calls.Add(1)
			if err := rate.New(r.c, name, 10, 5).Allow(ctx, j.Value); err != nil {
				return fmt.Errorf("sync: %w", err)
			}
			if j.Value != tenant {
				assert.Less(t, time.Since(start), 2*time.Second)
			}
			done.Add(1)
			return nil
		}, queue.WithConcurrency(2)))
		require.EqualValues(t, jobs+1, done.Load())
		require.Less(t, calls.Load(), int64(jobs*5/2))
		require.Empty(t, r.log.String())
	})
}

func TestHooksSeeEachCallByName(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var outcomes []hooks.Outcome
		begin := func(ctx context.Context, a hooks.Activity) (context.Context, func(hooks.Result)) {
			assert.Equal(t, hooks.Activity{Kind: hooks.Wait, Recipe: hooks.Rate, Name: name}, a)
			return ctx, func(result hooks.Result) { outcomes = append(outcomes, result.Outcome) }
		}
		c, _ := r.member.ClientWith(client.Config{Hooks: hooks.Set{Begin: begin}})
		limiter := rate.New(c, name, hourly, 1)
		require.NoError(t, limiter.Wait(r.ctx, tenant))
		require.Error(t, limiter.Allow(r.ctx, tenant))
		require.Error(t, limiter.Wait(r.within(time.Second), tenant))
		require.Equal(t, []hooks.Outcome{hooks.OK, hooks.Busy, hooks.Timeout}, outcomes)
	})
}
