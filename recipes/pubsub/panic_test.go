package pubsub_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// Guarantee of client: Giving up a handle.
func TestDeferredDoneDuringAPanicHandlesNothing(t *testing.T) {
	crash := func(value string, done func()) {
		defer done()
		panic(value)
	}
	inGroupBubble(t, 1, func(r *groupRig) {
		ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		r.publish("k", "first", "second")
		for range 2 {
			require.PanicsWithValue(r, "first", func() {
				for b, err := range r.group.Batches(ctx, 1, 0) {
					require.NoError(r, err)
					crash(b.Messages[0].Value, b.Done)
				}
			})
			require.PanicsWithValue(r, "first", func() {
				for m, err := range r.topic.Subscribe(ctx, pubsub.Durable("d", pubsub.Earliest())) {
					require.NoError(r, err)
					crash(m.Value, m.Done)
				}
			})
		}
	})
}
