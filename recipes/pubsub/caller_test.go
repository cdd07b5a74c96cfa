package pubsub_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/traceback"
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

func TestDeadLetterKeepsTheTraceback(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		failure := &traceback.Failure{Message: "KeyError('xref')", Traceback: strings.Repeat("  library.py\n", 1000) + "  app.py"}
		r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			if m.Attempt == 1 {
				return failure
			}
			assert.Equal(r, failure.Message, m.LastError)
			return pubsub.Discard(failure)
		})
		r.publish("k", "fails")
		r.cluster.Elapse(time.Minute)

		letters := r.letters()
		require.Len(r, letters, 1)
		stored := traceback.ParseFailure(letters[0].Error)
		require.Equal(r, failure.Message, stored.Message)
		require.True(r, strings.HasSuffix(stored.Traceback, "app.py"))
		require.Positive(r, r.events.of("KeyError"))
		require.Zero(r, r.events.of("library.py"))
	})
}
