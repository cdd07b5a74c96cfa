package queue_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestDeadLettersWithoutALimitAreLoggedBeforeTheStoreIsFull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		member := fixture.Start(t, func(c *server.Config) { c.QuotaBytes = 4 << 20 })
		r := &rig{Member: member, t: t, counts: make(map[string]int)}
		p := r.open(queue.WithShards(1))
		p.work(func(context.Context, *queue.Job[string]) error { return queue.Discard(nil) })
		for range 10 {
			p.enqueue(strings.Repeat("x", 50<<10))
		}
		r.Elapse(61 * time.Second)
		require.Regexp(t, `dead letters take over a tenth.* queue=q letters=10 `, r.logged())
	})
}

func TestReceiveTrimsDeadLetters(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1), queue.WithDeadMaxCount(1))
		for range 3 {
			p.enqueue("x")
			got, done, err := p.Receive(t.Context(), 1)
			require.NoError(t, err)
			require.NoError(t, got[0].Finish(t.Context(), queue.Discard(nil)))
			done()
		}
		require.Equal(t, 1, p.stats().Dead)
	})
}
