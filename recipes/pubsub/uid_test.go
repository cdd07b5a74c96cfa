package pubsub_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// uids returns the UIDs of the messages that a topic has.
func (r *groupRig) uids(topic *pubsub.Topic[string]) (uids []string) {
	for m, err := range topic.Retained(r.Context(), pubsub.Earliest()) {
		require.NoError(r, err)
		require.Len(r, m.UID(), 32)
		uids = append(uids, m.UID())
	}
	return uids
}

func TestUIDsDifferAcrossTopicsAndClusters(t *testing.T) {
	t.Parallel()
	var all []string
	for range 2 { // with the same revisions, at the same virtual time
		inGroupBubble(t, 2, func(r *groupRig) {
			other := r.named("u", pubsub.Unlimited())
			r.publish("k", "same", "same")
			require.NoError(r, r.client.Update(r.Context(), func(tx *client.Tx) error {
				for _, topic := range []*pubsub.Topic[string]{r.topic, r.open(r.client), other} {
					require.NoError(r, topic.PublishTx(tx, "same"))
				}
				return nil
			}))
			tag := uint32(10 * len(all))
			r.commitOld(oldMessage{"t", "same", 0, tag + 1, 0}, oldMessage{"t", "same", 1, tag + 2, 0}, oldMessage{"u", "same", 0, tag + 3, 0})
			all = slices.Concat(all, r.uids(r.topic), r.uids(other))
		})
	}
	slices.Sort(all)
	require.Len(t, slices.Compact(all), 16)
}

func TestUIDOutlastsRetriesAndRedrives(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 2, func(r *groupRig) {
		_, err := r.topic.Publish(r.Context(), "v", pubsub.WithHeader("latchkey-uid", "forged"))
		require.NoError(r, err)
		r.commitOld(oldMessage{"t", "a", 0, 1, 0}, oldMessage{"t", "b", 1, 2, 0})
		uids := r.uids(r.topic)
		var calls counts
		r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			calls.add(m.UID(), 1+len(m.Header))
			return errTask
		}, pubsub.WithMaxAttempts(2), backoffOf(time.Second))
		for range 2 {
			r.cluster.Elapse(10 * time.Second)
			for _, l := range r.letters() {
				require.Contains(r, uids, l.Msg.UID())
				require.NoError(r, r.group.Redrive(r.Context(), l))
			}
		}
		r.cluster.Elapse(10 * time.Second)
		for _, uid := range uids {
			require.Equal(r, 6, calls.of(uid))
		}
	})
}

func TestHandlerBehindMiddlewareGetsTheUID(t *testing.T) {
	t.Parallel()
	inGroupBubble(t, 2, func(r *groupRig) {
		r.publish("k", "a", "b")
		seen := make(chan string, 2)
		r.join(func(_ context.Context, m *pubsub.Msg[string]) error {
			seen <- m.UID()
			return nil
		}, pubsub.WithMiddleware(func(next pubsub.RawHandler) pubsub.RawHandler { return next }))
		require.Equal(r, r.uids(r.topic), []string{<-seen, <-seen})
	})
}
