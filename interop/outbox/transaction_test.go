package outbox_test

import (
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Guarantee of recipes/outbox: Relayed once.
// Guarantee of docs/guarantees.md: Outbox.
func TestOnlyCommittedRowsAreRelayed(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		b := open(r)
		r.start(b.Run)
		require.NoError(r, r.begin(b, "rolled back").Rollback())

		tx := r.begin(b, "before")
		_, err := tx.ExecContext(r.ctx, "SAVEPOINT attempt")
		require.NoError(r, err)
		require.NoError(r, b.add(r.ctx, tx, "undone"))
		_, err = tx.ExecContext(r.ctx, "ROLLBACK TO SAVEPOINT attempt")
		require.NoError(r, err)
		require.NoError(r, b.add(r.ctx, tx, "after"))
		require.NoError(r, tx.Commit())
		require.ErrorIs(r, b.add(r.ctx, tx, "too late"), sql.ErrTxDone)

		r.awaitWaiting(0)
		r.requireStored(b, "before", "after")
		require.Empty(r, r.column("SELECT id FROM latchkey_outbox"))
	})
}

// In a small table, MySQL prefers a scan to an index. A DELETE or UPDATE that scans waits for every uncommitted row.
//
// Guarantee of recipes/outbox: Order.
func TestAnOpenTransactionBlocksNoRelayAndMayCommitLate(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		analyze := r.choose("ANALYZE latchkey_outbox", "ANALYZE TABLE latchkey_outbox")
		for _, rows := range []struct{ committed, open int }{{1, 0}, {2, 1}, {5, 1}, {20, 100}, {55, 0}, {200, 50}} {
			r.run(fmt.Sprintf("%+v", rows), func(r *rig) {
				b := r.queue("mail")
				early := r.begin(ungrouped{b}, "early")
				r.commit(b, "damaged")
				r.exec("UPDATE latchkey_outbox SET data = '' WHERE id = ?", r.waiting()[0])
				want := r.commit(b, numbered("row", rows.committed)...)
				abandoned := r.begin(ungrouped{b}, numbered("abandoned", rows.open)...)
				r.exec(analyze)

				r.start(b.Run)
				r.awaitWaiting(0)
				// The next round deletes the receipt's rows again, which no longer exist.
				r.exec(analyze)
				want = append(want, r.commit(b, "next")...)
				r.awaitWaiting(0)
				r.requireStored(b, want...)
				require.Equal(r, outbox.Stats{Refused: 1}, r.stats(b))

				require.NoError(r, abandoned.Rollback())
				require.NoError(r, early.Commit())
				r.awaitWaiting(0)
				r.requireStored(b, append(want, "early")...)
			})
		}
	})
}

func TestEachIsolationLevelAsTheDefault(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		for _, level := range []string{"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"} {
			r.run(level, func(r *rig) {
				r = r.withParameters(r.choose(
					"default_transaction_isolation="+url.PathEscape(level),
					"tx_isolation='"+strings.ReplaceAll(level, " ", "-")+"'"))
				b := r.queue("mail")
				uncommitted := r.begin(ungrouped{b}, "uncommitted")
				want := r.commit(b, numbered("row", manyRows)...)
				r.start(r.withClient().queue("mail").Run)
				r.drain(b)
				require.NoError(r, uncommitted.Rollback())
				r.requireStored(b, want...)

				writeAndRelayConcurrently(r, func(r *rig) box { return r.queue("orders") })
			})
		}
	})
}

func TestARefusedCallLeavesTheTransactionUsable(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		mail := r.queue("mail")
		news := r.topic("news")
		huge := make([]byte, 2<<20)
		tx := r.begin(mail, "before")
		require.ErrorIs(r, mail.Enqueue(r.ctx, tx, huge), queue.ErrTooLarge)
		require.ErrorIs(r, mail.Enqueue(r.ctx, tx, nil, queue.Priority(5)), queue.ErrOption)
		require.ErrorIs(r, mail.Enqueue(r.ctx, tx, nil, queue.Delay(time.Hour), queue.TTL(time.Minute)), queue.ErrOption)
		require.ErrorIs(r, news.Publish(r.ctx, tx, huge), pubsub.ErrTooLarge)
		require.NoError(r, mail.add(r.ctx, tx, "after"))
		require.NoError(r, tx.Commit())

		require.Len(r, r.waiting(), 2)
		r.drain(mail)
		r.requireStored(mail, "before", "after")
	})
}
