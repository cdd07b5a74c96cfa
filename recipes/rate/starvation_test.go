package rate_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/rate"
)

const starved = "Allow gets no permits, because callers of Wait take them all"

// Guarantee of recipes/rate: Precedence.
func TestClaimsDoNotLetAllowOvertakeWaiters(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		l := r.load(100, 20, 3*time.Second)
		l.add(r.clientWith(away(near)), 1, 1)
		time.Sleep(time.Second) // until the burst is used
		distant := r.clientWith(away(far))
		for range 5 {
			l.addAllow(distant)
			time.Sleep(7 * time.Millisecond)
		}
		l.finishWhole()
		require.Equal(t, len(l.grants), l.shares[0], "%v", l.shares)
	})
}

// Guarantee of recipes/rate: Precedence.
func TestAllowWarnsWhenWaitersLeaveItNoPermitForAMinute(t *testing.T) {
	for _, shared := range []bool{true, false} {
		t.Run(map[bool]string{true: "one client", false: "two clients"}[shared], func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				waiter := r.c
				if !shared {
					waiter = r.member.Client()
				}
				l := r.load(2, 1, 75*time.Second)
				l.add(waiter, 1, 1)
				refuseFor := func(seconds int) {
					for range seconds / 5 {
						time.Sleep(5*time.Second + time.Millisecond)
						require.ErrorIs(t, rate.New(r.c, name, 2, 1).Allow(r.ctx, tenant), rate.ErrLimited)
					}
				}
				refuseFor(60)
				require.Empty(t, r.log.String())
				refuseFor(10)
				l.finishWhole()
				require.Contains(t, r.log.Lines(starved)[0], "separate keys")
				require.Contains(t, r.log.Lines(starved)[0], stored)
			})
		})
	}
}

func TestAllowWarnsOfWaitersAtALowRate(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		limit := rate.Every(3 * time.Minute)
		l := r.load(limit, 1, 14*time.Minute)
		l.add(r.member.Client(), 1, 1)
		time.Sleep(4 * time.Minute)
		for range 3 {
			var limited *rate.LimitedError
			require.ErrorAs(t, rate.New(r.c, name, limit, 1).Allow(r.ctx, tenant), &limited)
			time.Sleep(limited.RetryAfter + time.Second)
		}
		l.finishWhole()
		require.NotEmpty(t, r.log.Lines(starved))
	})
}

func TestAllowDoesNotBlameWaitersWithoutCause(t *testing.T) {
	for cause, refuse := range map[string]func(*rig){
		"the rate is low": func(r *rig) {
			limiter := rate.New(r.c, name, rate.Every(5*time.Minute), 1)
			require.NoError(r.t, limiter.Wait(r.ctx, tenant))
			require.NoError(r.t, limiter.Wait(r.ctx, tenant))
			for range 25 {
				require.ErrorIs(r.t, limiter.Allow(r.ctx, tenant), rate.ErrLimited)
				r.member.Elapse(10 * time.Second)
			}
		},
		"refusals are rare": func(r *rig) {
			limiter := rate.New(r.c, name, 1, 1)
			for i := range 13 {
				require.NoError(r.t, limiter.Wait(r.ctx, tenant))
				require.NoError(r.t, limiter.Wait(r.ctx, tenant))
				if i%6 == 0 {
					require.ErrorIs(r.t, limiter.Allow(r.ctx, tenant), rate.ErrLimited)
				}
				r.member.Elapse(30 * time.Second)
			}
		},
		"other calls of Allow get permits": func(r *rig) {
			limiter := rate.New(r.c, name, 1, 1)
			other := rate.New(r.member.Client(), name, 1, 1)
			for range 10 {
				require.NoError(r.t, other.Allow(r.ctx, tenant))
				require.ErrorIs(r.t, limiter.Allow(r.ctx, tenant), rate.ErrLimited)
				require.NoError(r.t, limiter.Wait(r.ctx, tenant))
				require.ErrorIs(r.t, limiter.Allow(r.ctx, tenant), rate.ErrLimited)
				r.member.Elapse(10 * time.Second)
			}
		},
		"Allow comes before and after a Wait": func(r *rig) {
			l := r.load(1, 1, 80*time.Second)
			l.add(r.member.Client(), 1, 1)
			for range 2 {
				r.member.Elapse(5500 * time.Millisecond)
				require.ErrorIs(r.t, rate.New(r.c, name, 1, 1).Allow(r.ctx, tenant), rate.ErrLimited)
				r.member.Elapse(time.Minute)
			}
			l.finishWhole()
		},
		"Allow gets some permits": func(r *rig) {
			limiter := rate.New(r.c, name, 1, 1)
			for range 10 {
				require.NoError(r.t, limiter.Allow(r.ctx, tenant))
				require.NoError(r.t, limiter.Wait(r.ctx, tenant))
				require.ErrorIs(r.t, limiter.Allow(r.ctx, tenant), rate.ErrLimited)
				r.member.Elapse(10 * time.Second)
			}
		},
	} {
		t.Run(cause, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				refuse(r)
				require.Empty(t, r.log.String())
			})
		})
	}
}
