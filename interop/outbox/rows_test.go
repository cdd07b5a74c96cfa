package outbox_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// replaceData changes the data of a row, and returns the previous data.
func (r *rig) replaceData(id, data string) string {
	r.Helper()
	var previous string
	row := r.db.QueryRowContext(r.ctx, "SELECT data FROM latchkey_outbox WHERE id = "+r.choose("$1", "?"), id)
	require.NoError(r, row.Scan(&previous))
	r.exec("UPDATE latchkey_outbox SET data = ? WHERE id = ?", []byte(data), id)
	return previous
}

func TestADamagedRowIsRefusedAndCanBeRetried(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		for name, data := range map[string]string{
			"empty":          "",
			"version 0":      "\x00{}",
			"only a version": "\x01",
			"truncated":      "\x01{\"payl",
			"binary":         "\x01\xff\x00'",
			"no object":      "\x01[1]",
			"null":           "\x01null",
			"large":          "\x01" + strings.Repeat("9", 600<<10),
		} {
			r.run(name, func(r *rig) {
				b := open(r)
				r.commit(b, "before", "damaged", "after")
				id := r.waiting()[1]
				intact := r.replaceData(id, data)
				r.start(b.Run)
				r.awaitWaiting(0)
				r.requireStored(b, "before", "after")
				require.Equal(r, []string{id}, r.column("SELECT id FROM latchkey_outbox WHERE refused <> ''"))
				r.awaitLog(logRefused)
				r.awaitLog(id)

				r.replaceData(id, intact)
				r.exec("UPDATE latchkey_outbox SET refused = NULL WHERE id = ?", id)
				r.awaitWaiting(0)
				r.requireStored(b, "before", "after", "damaged")
			})
		}
	})
}

func TestARowOfALaterVersionHoldsBackLaterRows(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		b := open(r)
		want := r.commit(b, "before", "later version", "after")
		id := r.waiting()[1]
		readable := r.replaceData(id, "\x03unknown")
		r.start(b.Run)
		r.awaitTrouble(hooks.Failed)
		r.awaitWaiting(2)
		r.requireStored(b, "before")

		r.replaceData(id, readable)
		require.Equal(r, want, r.handle(b, len(want)))
	})
}

func TestARowIsRefusedIfItsOptionHasBecomeInvalid(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		original := r.queue("mail", queue.WithPriorities(3))
		original.commit("low priority", queue.Priority(2))
		original.commit("plain")

		require.NoError(r, queue.Delete(r.ctx, r.client, "mail"))
		narrow := r.withClient().queue("mail")
		r.drain(narrow)
		r.requireStored(narrow, "plain")
		reasons := r.column("SELECT refused FROM latchkey_outbox")
		require.Len(r, reasons, 1)
		require.Contains(r, strings.ToLower(reasons[0]), "priorit")

		require.NoError(r, queue.Delete(r.ctx, r.client, "mail"))
		wide := r.withClient().queue("mail", queue.WithPriorities(3))
		r.exec("UPDATE latchkey_outbox SET refused = NULL")
		r.drain(wide)
		r.requireStored(wide, "low priority")
	})
}

// The keys also take more operations than a full round has.
func TestDuplicatesAreDropped(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		mail := r.queue("mail")
		news := r.topic("news")
		keys := numbered("key", manyRows)
		tx := r.begin(mail)
		// The first key is repeated in its own round, and in a later one.
		for _, key := range slices.Concat(keys[:1], keys, keys[:1]) {
			require.NoError(r, mail.Enqueue(r.ctx, tx, []byte(key), queue.Unique(key)))
			require.NoError(r, news.Publish(r.ctx, tx, []byte(key), pubsub.DedupID(key)))
		}
		require.NoError(r, tx.Commit())
		r.start(news.Run)
		r.drain(mail)

		r.requireStored(mail, keys...)
		r.requireStored(news, keys...)
		require.Empty(r, r.column("SELECT id FROM latchkey_outbox"))
		r.awaitLog(logDropped)
		require.Equal(r, 2, r.hooks.dropped("queue/mail", hooks.Duplicate))
		require.Equal(r, 2, r.hooks.dropped("topic/news", hooks.Duplicate))
	})
}

func TestDelayAndTTLCountFromEnqueue(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		const ttl = 200 * time.Millisecond
		b := r.queue("mail")
		earliest := time.Now().Add(time.Hour - time.Millisecond)
		b.commit("delayed", queue.Delay(time.Hour), queue.TTL(2*time.Hour))
		latest := time.Now().Add(time.Hour + time.Millisecond)
		b.commit("expired", queue.TTL(ttl))
		backoff.Sleep(r.ctx, ttl)
		r.drain(b)

		r.requireStored(b, "delayed")
		require.WithinRange(r, b.items()[0].Due, earliest, latest)
		require.Zero(r, r.stats(b))
		r.awaitLog(logDropped)
		require.Equal(r, 1, r.hooks.dropped("queue/mail", hooks.Expired))
	})
}

// In PostgreSQL the DELETE succeeds without an effect, and in MariaDB it fails.
func TestRowsThatCannotBeDeletedAreNotRepeated(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		r.exec(r.choose(
			"CREATE RULE keep AS ON DELETE TO latchkey_outbox DO INSTEAD NOTHING",
			"CREATE TRIGGER keep BEFORE DELETE ON latchkey_outbox FOR EACH ROW SIGNAL SQLSTATE '45000'"))
		b := r.queue("mail")
		want := r.commit(b, numbered("row", manyRows)...)
		r.start(b.Run)
		r.awaitTrouble(hooks.Failed)

		r.exec(r.choose("DROP RULE keep ON latchkey_outbox", "DROP TRIGGER keep"))
		r.awaitWaiting(0)
		r.requireStored(b, want...)
	})
}
