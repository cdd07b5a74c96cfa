package pubsub_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func TestDuplicateAfterOutdatedReadsIsAConflict(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		var create func(overtaken bool) error
		create = func(overtaken bool) error {
			return r.client.Update(r.Context(), func(tx *client.Tx) error {
				if _, err := tx.Get("order"); !errors.Is(err, client.ErrNotFound) {
					return err
				}
				if overtaken {
					require.NoError(r, create(false))
				}
				tx.Put("order", nil)
				return r.topic.PublishTx(tx, "created", pubsub.DedupID("order"))
			})
		}
		require.NoError(r, create(true))
		values, _ := r.after(pubsub.Earliest())
		require.Equal(r, []string{"created"}, values)
	})
}

func TestLenCountsADedupID(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 1, func(r *groupRig) {
		tx := r.client.Begin(r.Context())
		require.NoError(r, r.topic.PublishTx(tx, "plain"))
		require.NoError(r, r.topic.PublishTx(tx, "once", pubsub.DedupID("id")))
		require.Equal(r, 3, tx.Len())
	})
}
