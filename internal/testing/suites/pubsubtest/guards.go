package pubsubtest

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// testDurableGuards: a loop may go on after its own guard has failed, and gets the message again after a lost hold.
func testDurableGuards(t *testing.T, h *harness) {
	topic, errGuard := h.topic(h.Client, "a"), errors.New("guard")
	h.publish(topic, "guarded")
	h.publish(topic, "last")
	deliveries := 0
	for m, err := range topic.Subscribe(h.Ctx, pubsub.Durable("d", pubsub.Earliest())) {
		require.NoError(t, err)
		if m.Value == "last" {
			break
		}
		deliveries++
		require.LessOrEqual(t, deliveries, 2)
		err = m.Tx(h.Ctx, func(tx *client.Tx) error {
			tx.Require(errGuard, client.Exists("hold").AsHold(), client.Exists("missing"))
			return nil
		})
		require.ErrorIs(t, err, errGuard)
		_, err = h.Client.Put(h.Ctx, "hold", nil)
		require.NoError(t, err)
	}
	require.Equal(t, 2, deliveries)
}

// testDuplicateAfterNext: a message is not published if a middleware reports a duplicate after it was staged.
func testDuplicateAfterNext(t *testing.T, h *harness) {
	topic := h.topic(h.Client, "a", pubsub.WithPublishMiddleware(func(next pubsub.PublishFunc) pubsub.PublishFunc {
		return func(ctx context.Context, m *pubsub.Outgoing) error {
			return errors.Join(next(ctx, m), pubsub.ErrDuplicate)
		}
	}))
	tx := h.Client.Begin(h.Ctx)
	require.ErrorIs(t, topic.PublishTx(tx, "0"), pubsub.ErrDuplicate)
	_, err := tx.Commit(h.Ctx)
	require.ErrorIs(t, err, pubsub.ErrDuplicate)
}
