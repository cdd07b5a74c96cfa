package compatibility_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

const (
	rateName  = "crm"
	rateKey   = "acme"
	rateLimit = 20
	rateBurst = 3
)

// runRates is the suite of recipes/rate, which exports none.
func runRates(t *testing.T, endpoints []string) {
	for name, test := range map[string]func(*rateRig){
		"burst": rateSharesItsBurst, "windows": rateBoundsEveryWindow, "turns": rateGivesTurns, "expiry": rateKeysExpire,
		"distant": rateServesADistantClient, "grant": rateLoserFetchesItsGrant, "seniority": rateFulfillsTheOldestClaims,
		"withdrawal": rateClaimEndsWithAWonSwap, "abandoned": rateAbandonedClaimEnds,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(&rateRig{T: t, ctx: interoptest.Context(t), endpoints: endpoints, namespace: name + "/"})
		})
	}
}

// rateRig makes clients in a namespace of their own.
type rateRig struct {
	*testing.T
	ctx       context.Context
	endpoints []string
	namespace string
}

func (r *rateRig) connect(opts ...grpc.DialOption) *client.Client {
	c, err := client.New(client.Config{Endpoints: r.endpoints, Namespace: r.namespace, Logger: slog.New(slog.DiscardHandler), DialOptions: opts})
	require.NoError(r, err)
	r.Cleanup(func() { _ = c.Close() })
	return c
}

// rateGrant is a call of Wait that has returned nil.
type rateGrant struct {
	client       int
	began, ended time.Time
}

// contend starts a client for each number of callers. It returns n grants in order, from when every client has had one.
func (r *rateRig) contend(n int, callers ...int) (grants []rateGrant) {
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	var mu sync.Mutex // protects grants and served
	served := make(map[int]bool)
	record := func(id int, began time.Time) {
		mu.Lock()
		defer mu.Unlock()
		served[id] = true
		if len(served) == len(callers) && len(grants) < n {
			grants = append(grants, rateGrant{client: id, began: began, ended: time.Now()})
		}
		if len(grants) == n {
			cancel()
		}
	}
	for id, count := range callers {
		limiter := rate.New(r.connect(), rateName, rateLimit, rateBurst)
		for range count {
			running.Go(func() {
				defer cancel()
				for {
					began := time.Now()
					if err := limiter.Wait(ctx, rateKey); err != nil {
						assert.ErrorIs(r, err, context.Canceled)
						return
					}
					record(id, began)
				}
			})
		}
	}
	running.Wait()
	require.Len(r, grants, n)
	return grants
}

func rateSharesItsBurst(r *rateRig) {
	a := rate.New(r.connect(), rateName, rate.Every(time.Hour), 3)
	b := rate.New(r.connect(), rateName, rate.Every(time.Hour), 3)
	require.NoError(r, a.AllowN(r.ctx, rateKey, 2))
	var limited *rate.LimitedError
	require.ErrorAs(r, b.AllowN(r.ctx, rateKey, 2), &limited)
	require.InDelta(r, 60, limited.RetryAfter.Minutes(), 5)
	require.NoError(r, b.Allow(r.ctx, rateKey))
	require.ErrorIs(r, a.Allow(r.ctx, rateKey), rate.ErrLimited)
	require.NoError(r, a.AllowN(r.ctx, "another key", 3))
}

func rateBoundsEveryWindow(r *rateRig) {
	const rounding = time.Millisecond // stored times are rounded
	grants := r.contend(40, 1, 1, 2)
	for _, first := range grants {
		later := slices.DeleteFunc(slices.Clone(grants), func(g rateGrant) bool { return g.began.Before(first.began) })
		for i, last := range later {
			window := last.ended.Sub(first.began) + rounding
			require.LessOrEqual(r, float64(i+1), rateBurst+rateLimit*window.Seconds(), "permits within %v", window)
		}
	}
}

// Turns give the single caller 20 of the 40 permits. Shares by caller would give it 2.
func rateGivesTurns(r *rateRig) {
	var shares [2]int
	for _, g := range r.contend(40, 1, 19) {
		shares[g.client]++
	}
	require.GreaterOrEqual(r, min(shares[0], shares[1]), 7, "the shares are %v", shares)
}

func rateKeysExpire(r *rateRig) {
	c := r.connect()
	before, err := c.Put(r.ctx, "start", nil)
	require.NoError(r, err)
	limiter := rate.New(c, rateName, rateLimit, rateBurst)
	require.NoError(r, limiter.AllowN(r.ctx, rateKey, rateBurst))
	for ev, err := range c.Watch(r.ctx, layout.RateRoot, client.Prefix(), client.FromRevision(before.Revision)) {
		require.NoError(r, err)
		require.Equal(r, layout.RateKey(rateName, rateKey), ev.KV.Key)
		if ev.Type == client.EventDelete {
			break
		}
	}
	require.NoError(r, limiter.AllowN(r.ctx, rateKey, rateBurst))
}
