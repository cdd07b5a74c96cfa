package pubsub_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// Guarantee of recipes/pubsub: Hung messages.
func TestSlowHandlersKeepEqualShares(t *testing.T) {
	cases := []struct {
		takes, timeout       time.Duration
		concurrency, batches int
		stalls               bool // before its first call has returned
	}{
		{takes: 2 * time.Second, concurrency: 1},
		{takes: 8 * time.Second, batches: 1, stalls: true},
		{takes: 2 * time.Second, batches: 2},
		{takes: 8 * time.Second, concurrency: 4, timeout: time.Minute},
		{takes: 15 * time.Second, concurrency: 4, stalls: true},
	}
	for _, c := range testrun.Size(cases[:1], cases, cases) {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			inGroupBubble(t, 6, func(r *groupRig) {
				r.batches = c.batches
				r.publishKeys(120, "v")
				for range 3 {
					r.join(func(ctx context.Context, _ *pubsub.Msg[string]) error { return work(ctx, c.takes) },
						pubsub.WithConcurrency(c.concurrency), pubsub.WithTimeout(c.timeout))
					time.Sleep(2500 * time.Millisecond)
				}
				stalled := false
				for range 4 * c.takes / time.Second {
					for _, m := range r.lag().Members {
						stalled = stalled || m.Busy
					}
					time.Sleep(time.Second)
				}
				for range 3 {
					require.Equal(r, []int{2, 2, 2}, r.shares())
					time.Sleep(c.takes / 2)
				}
				require.Equal(r, c.stalls, stalled)
				require.Zero(r, r.events.of("free slot"))
				require.Zero(r, r.events.of("begin abandoned"))
			})
		})
	}
}

func TestBusyMemberIsLoggedOnlyAfterALongStall(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		r.publishKeys(4, "v")
		r.join(func(ctx context.Context, _ *pubsub.Msg[string]) error { return work(ctx, 310*time.Second) }, pubsub.WithConcurrency(1))
		time.Sleep(290 * time.Second)
		require.Zero(r, r.events.of("free slot"))
		time.Sleep(30 * time.Second)
		require.Equal(r, 1, r.events.of("member has no free slot"))
		require.Equal(r, 1, r.events.of("member has a free slot again"))
	})
}

// A member that cancels a claim because another has joined may own the partition nevertheless.
func TestMembersThatStartTogetherGetTheirSharesAtOnce(t *testing.T) {
	for range testrun.Size(2, 10, 10) {
		inGroupBubble(t, 8, func(r *groupRig) {
			for range 8 {
				r.join(func(context.Context, *pubsub.Msg[string]) error { return nil })
			}
			time.Sleep(time.Second)
			require.Equal(r, []int{1, 1, 1, 1, 1, 1, 1, 1}, r.shares())
		})
	}
}
