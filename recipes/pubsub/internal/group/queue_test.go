package group

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// A message is left unhandled while the consumer still reads, as when a loop over batches breaks.
func TestNoMessageOvertakesOneThatIsLeft(t *testing.T) {
	c, err := client.New(client.Config{Endpoints: []string{"unused.invalid:2379"}, Dialer: func(context.Context, string) (net.Conn, error) {
		return nil, net.ErrClosed
	}})
	require.NoError(t, err)
	defer c.Close()
	calls := 0
	m := &member{topic: &store.Topic{Client: c}, runner: &runner{
		Config: Config{MaxCrashes: 1, Handle: func(context.Context, *Call) error { calls++; return ErrLeft }},
		gate:   attempt.GateOf(c),
		pool:   attempt.NewPool(attempt.Config{Size: 2, ErrTimeout: store.ErrTimeout}),
	}}
	m.seen.Store(&MemberSet{})
	bubble.Test(t, func(t *testing.T) {
		consumer := &consumer{
			member: m, batchMax: 1, reading: t.Context(), handling: t.Context(), startable: make(chan struct{}, 1),
			window: window{bytesMax: 1 << 20}, queues: make(map[uint64]*queue), running: make(map[*Call]time.Time),
		}
		go consumer.startReady()
		for n := 1; n <= 2; n++ {
			require.True(t, consumer.dispatch(&delivery{offset: offset(n), message: &store.Message{Key: "k"}}, false))
			synctest.Wait()
		}
	})
	require.Equal(t, 1, calls)
}
