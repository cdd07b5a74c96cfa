package outbox_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestRowsWaitWhileTheStoreIsFull(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		r = r.withCluster(harness.Latchkey, "--quota-backend-bytes=8388608")
		publisher := r.withClient()
		boxes := []box{r.queue("mail"), publisher.topic("news")}
		r.fillStore()
		want := numbered(strings.Repeat("x", 4<<10), manyRows)
		for _, b := range boxes {
			r.commit(b, want...)
			r.start(b.Run)
		}
		r.awaitTrouble(hooks.NoSpace)
		publisher.awaitTrouble(hooks.NoSpace)
		require.NotEmpty(r, r.waiting())

		_, err := r.client.Delete(r.ctx, "ballast/", client.Prefix())
		require.NoError(r, err)
		r.awaitWaiting(0)
		for _, b := range boxes {
			r.requireStored(b, want...)
		}
	})
}

func (r *rig) fillStore() {
	for i := 0; ; i++ {
		_, err := r.client.Put(r.ctx, fmt.Sprint("ballast/", i), make([]byte, 128<<10))
		if err != nil {
			require.ErrorIs(r, err, client.ErrNoSpace)
			return
		}
	}
}

func TestRowsWaitWhileTheQueueIsFull(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail", queue.WithMaxLength(5))
		want := r.commit(b, numbered("row", 8)...)
		r.start(b.Run)
		r.awaitTrouble(hooks.Busy)
		r.awaitWaiting(3)
		r.requireStored(b, want[:5]...)

		require.Equal(r, want, r.handle(b, len(want)))
		r.awaitWaiting(0)
		r.requireStored(b)
	})
}

func TestADeletedQueueIsCreatedAgain(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		r.start(b.Run)
		r.commit(b, "before")
		r.awaitWaiting(0)
		operator := r.withClient()
		require.NoError(r, queue.Delete(r.ctx, operator.client, "mail"))
		r.commit(b, "after")
		r.awaitWaiting(0)
		r.requireStored(operator.queue("mail", queue.MustExist()), "after")
	})
}

func TestRowsWaitForADeletedTopic(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.topic("news")
		r.start(b.Run)
		r.commit(b, "before")
		r.awaitWaiting(0)
		operator := r.withClient()
		require.NoError(r, pubsub.Delete(r.ctx, operator.client, "news"))
		r.commit(b, "after")
		r.awaitLog(logCannotRelay)
		require.Len(r, r.waiting(), 1)

		recreated := operator.topic("news")
		r.drain(recreated)
		r.requireStored(recreated, "after")
	})
}

func TestRoundsShrinkToTheServersLimits(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		r = r.withCluster(harness.Latchkey, "--max-txn-ops=40", "--max-request-bytes=65536")
		b := open(r)
		want := r.commit(b, numbered("before", manyRows)...)
		r.commit(b, strings.Repeat("x", 900<<10))
		want = append(want, r.commit(b, numbered(strings.Repeat("x", 30<<10), 5)...)...)
		r.drain(b)
		r.requireStored(b, want...)
		require.Equal(r, outbox.Stats{Refused: 1}, r.stats(b))
	})
}
