package pubsub_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/presence"
)

// serve starts a server of the service "s" whose handler counts its calls and takes a while.
func (r *groupRig) serve(calls *counts, takes time.Duration) *process {
	p := r.process()
	r.start(p, func(ctx context.Context) error {
		return pubsub.NewService[string, string](p.Client, "s").Serve(ctx, func(ctx context.Context, req string) (string, error) {
			calls.add(req, 1)
			return req, work(ctx, takes)
		})
	})
	r.cluster.Elapse(100 * time.Millisecond)
	return p
}

// request sends n requests, which must succeed.
func (r *groupRig) request(wg *sync.WaitGroup, n int, req string) {
	s := pubsub.NewService[string, string](r.client, "s")
	for range n {
		wg.Go(func() {
			res, err := pubsub.Request(r.Context(), s, req)
			assert.NoError(r, err)
			assert.Equal(r, req, res)
		})
	}
	r.cluster.Elapse(100 * time.Millisecond)
}

// Each server is replaced while it runs 64 requests and others wait for a slot.
func TestRequestsRunOnceWhileServersJoinAndLeave(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		var calls counts
		var wg sync.WaitGroup
		old := r.serve(&calls, 3*time.Second)
		for range 3 {
			r.request(&wg, 70, "request")
			next := r.serve(&calls, 3*time.Second)
			r.request(&wg, 10, "request")
			old.stop()
			<-old.done
			old = next
		}
		wg.Wait()
		require.Equal(r, 3*80, calls.of("request"))
		left, err := r.client.Get(r.Context(), "service/s:running/", client.Prefix())
		require.NoError(r, err)
		require.Empty(r, left.KVs)
	})
}

func TestRequestMovesWhenItsServerDiesOrDrainsTooLong(t *testing.T) {
	for _, dies := range []bool{false, true} {
		inGroupBubble(t, 1, func(r *groupRig) {
			var calls counts
			var wg sync.WaitGroup
			first := r.serve(&calls, time.Hour)
			r.request(&wg, 1, "request")
			r.serve(&calls, 0)
			began := time.Now()
			if first.stop(); dies {
				require.NoError(r, first.Close())
			}
			wg.Wait()
			require.Equal(r, 2, calls.of("request"))
			if dies {
				require.Less(r, time.Since(began), 6*time.Second)
			} else {
				require.InDelta(r, 20.5, time.Since(began).Seconds(), 0.5, "the drain")
			}
		})
	}
}

func TestWithdrawnRequestNeverStarts(t *testing.T) {
	for _, outage := range []time.Duration{0, 3 * time.Second} {
		inGroupBubble(t, 1, func(r *groupRig) {
			var calls counts
			var wg sync.WaitGroup
			r.serve(&calls, 8*time.Second)
			r.request(&wg, 64, "slow")
			caller := r.process()
			ctx, cancel := context.WithCancel(r.Context())
			time.AfterFunc(time.Second, func() {
				if outage > 0 {
					caller.cut(outage)
				}
				cancel()
			})
			_, err := pubsub.Request(ctx, pubsub.NewService[string, string](caller.Client, "s"), "withdrawn")
			require.ErrorIs(r, err, context.Canceled)
			wg.Wait()
			time.Sleep(time.Second)
			require.Zero(r, calls.of("withdrawn"))
		})
	}
}

func TestRequestThatArrivesAfterItsWithdrawalNeverStarts(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		var calls counts
		r.serve(&calls, 0)
		var wire clienttest.Wire
		var late *clienttest.Call
		wire.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
			if late == nil && c.Puts() {
				late = c
				return clienttest.RequestLost
			}
			return clienttest.Arrives
		})
		c, _ := r.cluster.ClientWith(wire.Config())
		_, err := pubsub.Request(r.Context(), pubsub.NewService[string, string](c, "s"), "withdrawn")
		require.ErrorIs(r, err, client.ErrUncertain)
		_, err = late.Deliver()
		require.NoError(r, err)
		time.Sleep(time.Second)
		require.Zero(r, calls.of("withdrawn"))
	})
}

// A server before 0.3.0 takes its share of all calls by hash, also of those that are older than it is.
func TestCallsAreSharedByHashWithAnOlderServer(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		var calls counts
		_, err := r.client.Put(r.Context(), "service/s:server/old", []byte("host/1"))
		require.NoError(r, err)
		for i := range 20 {
			_, err := r.client.Put(r.Context(), fmt.Sprint("service/s:call/", i), []byte(`"request"`))
			require.NoError(r, err)
		}
		r.serve(&calls, time.Minute)
		servers, err := r.client.Get(r.Context(), "service/s:server/", client.Prefix())
		require.NoError(r, err)
		id, want := strings.TrimPrefix(servers.KVs[0].Key, "service/s:server/"), 0
		for i := range 20 {
			if presence.ByHash([]string{id, "old"}, fmt.Sprint(i)) == id {
				want++
			}
		}
		require.Equal(r, want, calls.of("request"))
	})
}

func TestJoinThatArrivesAfterTheLeaveRegistersNothing(t *testing.T) {
	for prefix, run := range map[string]func(context.Context, *groupRig, *client.Client) error{
		"service/s:server/": func(ctx context.Context, _ *groupRig, c *client.Client) error {
			return pubsub.NewService[int, int](c, "s").Serve(ctx, nil)
		},
		"topic/t:group/g/member/": func(ctx context.Context, r *groupRig, c *client.Client) error {
			return r.open(c).Group("g").Run(ctx, nil)
		},
	} {
		inGroupBubble(t, 1, func(r *groupRig) {
			var wire clienttest.Wire
			var late *clienttest.Call
			wire.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
				if late == nil && c.Puts() && strings.Contains(fmt.Sprint(c.Req), prefix) {
					late = c
					return clienttest.RequestLost
				}
				return clienttest.Arrives
			})
			c, _ := r.cluster.ClientWith(wire.Config())
			ctx, cancel := context.WithTimeout(r.Context(), time.Second)
			defer cancel()
			require.ErrorIs(r, run(ctx, r, c), context.DeadlineExceeded)
			_, err := late.Deliver()
			require.NoError(r, err)
			registered, err := r.client.Get(r.Context(), prefix, client.Prefix())
			require.NoError(r, err)
			require.Empty(r, registered.KVs)
		})
	}
}

func TestServerWithoutASlotWarnsOnce(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		var wg sync.WaitGroup
		r.serve(new(counts), 6*time.Second)
		r.request(&wg, 70, "request")
		wg.Wait()
		require.Equal(r, 1, r.events.of("no free slot"))
	})
}
