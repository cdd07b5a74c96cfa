package pubsub_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func TestMembersOfOneSessionNameTheirCallers(t *testing.T) {
	inGroupBubble(t, 4, func(r *groupRig) {
		p := r.process()
		group := r.open(p.Client).Group("g")
		for pid := 1; pid <= 2; pid++ {
			r.start(&process{Client: p.Client}, func(ctx context.Context) error {
				ctx = caller.With(ctx, caller.Process{Host: "web", PID: pid})
				return group.Run(ctx, func(context.Context, *pubsub.Msg[string]) error { return nil })
			})
		}
		r.cluster.Elapse(time.Minute)
		shares := make(map[string]int)
		for _, m := range r.lag().Members {
			shares[m.Process] = m.Partitions
		}
		require.Equal(r, map[string]int{"web/1": 2, "web/2": 2}, shares)
	})
}
