package outbox_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Guarantee of recipes/outbox: Windows.
func TestAWindowCountsFromTheInsert(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		const short = time.Second // the least that a topic allows
		mail := r.queue("mail")
		news := r.topic("news", pubsub.WithDedupWindow(short))
		commit := func(value string) {
			mail.commit(value, queue.Unique("short", queue.Window(short)))
			mail.commit(value+" of the hour", queue.Unique("long", queue.Window(time.Hour)))
			news.commit(value, pubsub.DedupID("short"))
		}
		commit("first")
		backoff.Sleep(r.ctx, short+short/10)
		commit("second")

		r.start(news.Run)
		r.drain(mail)
		r.requireStored(mail, "first", "first of the hour", "second")
		r.requireStored(news, "first", "second")
		require.Equal(r, 1, r.hooks.dropped("queue/mail", hooks.Duplicate))
		require.Zero(r, r.hooks.dropped("topic/news", hooks.Duplicate))
	})
}

// Guarantee of recipes/outbox: Order.
func TestRowsThatAreAddedAfterAWriteFollowTheWrites(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		const writes = 100
		r.exec("DROP TABLE IF EXISTS account")
		r.exec("CREATE TABLE account (id integer PRIMARY KEY, version integer NOT NULL)")
		r.exec("INSERT INTO account VALUES (1, 0)")
		b := open(r)
		r.start(b.Run)

		var writers errgroup.Group
		writers.SetLimit(4)
		var want []string
		for i := range writes {
			want = append(want, strconv.Itoa(i+1))
			writers.Go(func() error { return r.updateThenAdd(b) })
		}
		require.NoError(r, writers.Wait())
		require.Equal(r, want, r.handle(b, writes))
	})
}

// updateThenAdd increments the account's version, and adds the new version to b in the same transaction.
func (r *rig) updateThenAdd(b box) error {
	tx, err := r.db.BeginTx(r.ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // fails after a commit
	if _, err := tx.ExecContext(r.ctx, "UPDATE account SET version = version + 1 WHERE id = 1"); err != nil {
		return err
	}
	var version string
	if err := tx.QueryRowContext(r.ctx, "SELECT version FROM account WHERE id = 1").Scan(&version); err != nil {
		return err
	}
	if err := b.add(r.ctx, tx, version); err != nil {
		return err
	}
	return tx.Commit()
}
