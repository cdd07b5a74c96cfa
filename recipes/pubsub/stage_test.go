package pubsub_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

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

func TestGuardOfOneMessageSkipsNoOtherOfItsBatch(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		_, err := r.client.Put(r.Context(), "seen/c", nil)
		require.NoError(r, err)
		r.publish("k", "a", "b", "c", "d", "e")
		ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		errSeen := errors.New("seen before")
		for b, err := range r.group.Batches(ctx, 10, time.Second) {
			if err != nil {
				break
			}
			err = b.Tx(ctx, func(tx *client.Tx) error {
				for _, m := range b.Messages {
					tx.Require(errSeen, client.Missing("seen/"+m.Value))
					tx.Put("seen/"+m.Value, nil)
				}
				return nil
			})
			if err != nil {
				require.ErrorIs(r, err, errSeen)
			}
		}
		seen, err := r.client.Get(r.Context(), "seen/", client.Prefix())
		require.NoError(r, err)
		require.Len(r, seen.KVs, 5)
		require.Zero(r, r.lag().Messages)
		require.Empty(r, r.letters())
	})
}

func TestFailedBatchKeepsTheOrderOfAKeyAfterAGuard(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("k", "a", "b", "c")
		ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		guard := client.Exists("absent")
		committed := ""
		for b, err := range r.group.Batches(ctx, 10, time.Second) {
			if err != nil {
				break
			}
			for _, m := range b.Messages {
				err := m.Tx(ctx, func(tx *client.Tx) error {
					tx.Require(errors.New("not yet"), guard)
					return nil
				})
				guard = client.Missing("absent")
				if err != nil {
					b.Fail(err)
					continue
				}
				committed += m.Value
			}
		}
		require.Equal(r, "abc", committed)
	})
}

func TestDuplicatesDoNotCountAsOperations(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		tx := r.client.Begin(r.Context())
		for i := range 150 {
			id := pubsub.DedupID(strconv.Itoa(i))
			_, err := r.topic.Publish(r.Context(), "first", id)
			require.NoError(r, err)
			require.ErrorIs(r, r.topic.PublishTx(tx, "again", id), pubsub.ErrDuplicate)
		}
		require.NoError(r, r.topic.PublishTx(tx, "new"))
		_, err := tx.Commit(r.Context())
		require.NoError(r, err)
	})
}
