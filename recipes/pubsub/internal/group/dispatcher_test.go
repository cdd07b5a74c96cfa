package group

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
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
	shared := &runState{
		conf:    Config{Handle: func(context.Context, *Call) error { calls++; return ErrLeft }},
		gate:    attempt.GateOf(c),
		slots:   &slotPool{pool: attempt.NewPool(attempt.Config{Size: 2, ErrTimeout: store.ErrTimeout})},
		repeats: &attempt.Repeats{},
	}
	self := &membership{topic: &store.Topic{Client: c}}
	self.seen.Store(&MemberSet{})
	rules := &rules{crashes: redelivery.CrashPolicy{MaxCrashes: 1}, hangs: &shared.slots.hangs, peers: self.peers}
	bubble.Test(t, func(t *testing.T) {
		life := newLifetime(t.Context())
		tracker := newTracker("")
		tracker.open(openedCursor{}, 1<<20)
		dispatcher := newDispatcher(dispatcherConfig{life: life, tracker: tracker, slots: shared.slots, rules: rules})
		consumer := &consumer{conf: &shared.conf, self: self, life: life, tracker: tracker, dispatcher: dispatcher}
		dispatcher.start(consumer.newRetrier(shared, rules).handle)
		for n := 1; n <= 2; n++ {
			require.True(t, dispatcher.dispatch(&delivery{offset: offset(n), message: &store.Message{Key: "k"}}, false))
			synctest.Wait()
		}
	})
	require.Equal(t, 1, calls)
}
