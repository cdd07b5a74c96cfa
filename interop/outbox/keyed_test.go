package outbox_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// cancel cancels the job of a unique key, in a transaction of its own.
func (b queueBox) cancel(key string) {
	b.rig.Helper()
	tx := b.rig.begin(b)
	require.NoError(b.rig, b.CancelUnique(b.rig.ctx, tx, key))
	require.NoError(b.rig, tx.Commit())
}

// Guarantee of recipes/outbox: Changes of a key.
func TestRowsReplaceAndCancelJobs(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		mail := r.queue("mail")
		remind := func(value, key string) {
			mail.commit(value, queue.Unique(key), queue.Replace(), queue.Delay(time.Hour))
		}
		remind("relayed", "moved")
		remind("relayed", "canceled")
		r.drain(mail)

		remind("moved once", "moved")
		remind("moved twice", "moved")
		mail.cancel("canceled")
		remind("waits", "canceled in the table")
		mail.cancel("canceled in the table")
		mail.cancel("added later")
		mail.commit("added later", queue.Unique("added later"))
		r.drain(mail)
		r.requireStored(mail, "moved twice", "added later")
	})
}

func TestACancellationEndsWithItsTransaction(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		mail := r.queue("mail")
		mail.commit("stays", queue.Unique("k"))
		tx := r.begin(mail)
		require.ErrorIs(r, mail.CancelUnique(r.ctx, tx, ""), queue.ErrOption)
		require.NoError(r, mail.CancelUnique(r.ctx, tx, "k"))
		require.NoError(r, tx.Rollback())
		require.ErrorContains(r, mail.CancelUnique(r.ctx, nil, "k"), "the transaction is nil")
		r.drain(mail)
		r.requireStored(mail, "stays")
	})
}

// The fault sweep for CancelUnique: no step of a relay, if it fails, repeats or skips the cancellation.
//
// Guarantee of recipes/outbox: Changes of a key.
func TestACancellationSurvivesALossAtEachStep(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		open := func(r *rig) box { return r.queue("mail") }
		emptied := false
		for n := int64(1); !emptied; n++ {
			emptied = true // ends the loop if -run excludes the subtest
			passed := r.run(fmt.Sprint("step", n), func(r *rig) {
				mail := r.queue("mail")
				_, err := mail.jobs.Enqueue(r.ctx, []byte("old"), queue.Unique("k"))
				require.NoError(r, err)
				mail.cancel("k")
				var steps atomic.Int64
				relay := r.freeze(open, func(step) bool { return steps.Add(1) == n })
				emptied = len(r.waiting()) == 0

				mail.commit("new", queue.Unique("k"))
				relay.resume <- errLost
				r.awaitWaiting(0)
				r.requireStored(mail, "new")
			})
			require.True(r, passed)
		}
	})
}
