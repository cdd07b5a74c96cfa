package outbox_test

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/internal/database"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// overtake tries to commit a row while a transaction with an earlier row is open. It returns them in the order of their commits.
func (r *rig) overtake(add func(tx *sql.Tx, value string) error) []string {
	slow := r.begin(nil)
	require.NoError(r, add(slow, "slow"))
	fast := r.begin(nil)
	if r.server.Kind == database.PostgreSQL {
		require.NoError(r, add(fast, "fast"))
		require.NoError(r, fast.Commit())
		require.NoError(r, slow.Commit())
		return []string{"fast", "slow"}
	}
	_, err := fast.ExecContext(r.ctx, "SET innodb_lock_wait_timeout = 0")
	require.NoError(r, err)
	require.ErrorContains(r, add(fast, "fast"), "Lock wait timeout")
	_, err = fast.ExecContext(r.ctx, "SET innodb_lock_wait_timeout = DEFAULT")
	require.NoError(r, err)
	require.NoError(r, slow.Commit())
	require.NoError(r, add(fast, "fast"))
	require.NoError(r, fast.Commit())
	return []string{"slow", "fast"}
}

func requireCommitOrder(r *rig, b box) {
	r.Helper()
	want := r.overtake(func(tx *sql.Tx, value string) error { return b.add(r.ctx, tx, value) })
	r.drain(b)
	require.Equal(r, want, r.handle(b, len(want)))
}

// Guarantee of recipes/outbox: Commit order.
func TestRowsOfAGroupFollowTheirCommits(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) { requireCommitOrder(r, open(r)) })
}

func TestTheFirstCommitTakesAKey(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		mail := r.queue("mail")
		order := r.overtake(func(tx *sql.Tx, value string) error { return mail.Enqueue(r.ctx, tx, []byte(value), queue.Unique("k")) })
		r.drain(mail)
		r.requireStored(mail, order[0])

		news := r.topic("news")
		order = r.overtake(func(tx *sql.Tx, value string) error {
			return news.Publish(r.ctx, tx, []byte(value), pubsub.DedupID("k"))
		})
		r.drain(news)
		r.requireStored(news, order[0])
	})
}

// Guarantee of recipes/outbox: Order.
func TestRowsWithAndWithoutKeysKeepTheOrderOfTheirTransaction(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.topic("news")
		tx := r.begin(b)
		want := numbered("row", 9)
		for i, value := range want {
			require.NoError(r, b.Publish(r.ctx, tx, []byte(value), [][]pubsub.PublishOption{nil, {pubsub.Key(value)}}[i%2]...))
			if i == 5 {
				_, err := tx.ExecContext(r.ctx, r.choose("SET CONSTRAINTS ALL IMMEDIATE", "DO 0"))
				require.NoError(r, err)
			}
		}
		require.NoError(r, tx.Commit())
		r.drain(b)
		require.Equal(r, want, b.stored())
	})
}

func TestPlainRowsAreNotRenumbered(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.PostgreSQL)
	r.db.SetMaxOpenConns(1)
	b := r.queue("mail")
	b.commit("keyed", queue.Group("g"))
	b.commit("plain")
	b.commit("plain")
	require.Equal(r, []string{"2", "3", "4"}, r.column("SELECT seq FROM latchkey_outbox ORDER BY seq"))
}

func TestTheTriggerFindsItsTableWithAnySearchPath(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.PostgreSQL)
	b := r.queue("mail")
	r.exec(`CREATE SCHEMA "Other one"`)
	other := r.withParameters("search_path=%22Other%20one%22")
	other.createTables()
	tx := r.begin(b, "in public")
	_, err := tx.ExecContext(r.ctx, `SET LOCAL search_path = "Other one"`)
	require.NoError(r, err)
	require.NoError(r, b.add(r.ctx, tx, "in the other schema"))
	_, err = tx.ExecContext(r.ctx, `SET LOCAL search_path = pg_catalog`)
	require.NoError(r, err)
	require.NoError(r, tx.Commit())
	require.Equal(r, []string{"2", "2"}, r.column(`SELECT seq FROM latchkey_outbox UNION ALL SELECT seq FROM "Other one".latchkey_outbox`))
}

func TestARestoredDatabaseKeepsTheCommitOrder(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.PostgreSQL).withCopy()
	requireCommitOrder(r, r.queue("mail"))
}

// One goroutine drives both transactions, so a wait would never end.
func TestTransactionsWithOtherGroupsNeitherWaitNorConflict(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
			var open [2]*sql.Tx
			for i := range open {
				tx, err := r.db.BeginTx(r.ctx, &sql.TxOptions{Isolation: level})
				require.NoError(r, err)
				open[i] = tx
			}
			for i, group := range numbered("group", 100) {
				require.NoError(r, b.Enqueue(r.ctx, open[i%2], nil, queue.Group(group)))
			}
			for _, tx := range open {
				if r.server.Kind == database.PostgreSQL { // so that the triggers run while both are open
					_, err := tx.ExecContext(r.ctx, "SET CONSTRAINTS ALL IMMEDIATE")
					require.NoError(r, err)
				}
			}
			require.NoError(r, open[1].Commit())
			require.NoError(r, open[0].Commit())
		}
	})
}

// Guarantee of recipes/outbox: Commit order.
func TestConcurrentWritersThatEnqueueBeforeTheirUpdate(t *testing.T) {
	const groups = 3
	onEachDatabase(t, func(r *rig) {
		b := r.topic("news")
		r.exec("CREATE TABLE histories (id integer PRIMARY KEY, history text)")
		for group := range groups {
			r.exec("INSERT INTO histories VALUES (?, '')", group)
			require.NoError(r, r.change(b, sql.LevelDefault, group, "first", true)) // see the rollback of a key's first use
		}
		r.start(b.Run)
		var writers sync.WaitGroup
		for writer := range 8 {
			level := []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelDefault}[writer%2]
			writers.Go(func() {
				for i, value := range numbered(fmt.Sprint(writer, "-"), testrun.Size(25, 200, 1000)) {
					assert.NoError(r, r.change(b, level, rand.N(groups), value, i%4 != 0))
				}
			})
		}
		writers.Wait()
		r.awaitWaiting(0)

		got := make([]string, groups)
		for _, message := range b.items() {
			got[message.Key[0]-'0'] += string(message.Value) + " "
		}
		require.Equal(r, r.column("SELECT history FROM histories ORDER BY id"), got)
	})
}

// change publishes a value, and then appends it to its group's history.
func (r *rig) change(b topicBox, level sql.IsolationLevel, group int, value string, commit bool) error {
	tx, err := r.db.BeginTx(r.ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err := b.Publish(r.ctx, tx, []byte(value), pubsub.Key(fmt.Sprint(group))); err != nil {
		return err
	}
	_, err = tx.ExecContext(r.ctx, fmt.Sprintf("UPDATE histories SET history = concat(history, '%s ') WHERE id = %d", value, group))
	if err != nil || !commit {
		return err
	}
	return tx.Commit()
}

// The transaction that has waited gets a lock on the gap that the key's row leaves.
func TestTheRollbackOfAKeysFirstUseBlocksNoOtherGroup(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.MariaDB).withNamespace("fixed/") // which fixes the gaps of the groups
	b := r.queue("fences")
	first := r.begin(b, "rolled back")
	second := r.begin(b)
	added := make(chan error, 1)
	go func() { added <- b.add(r.ctx, second, "waiting") }()
	r.await("the second transaction waits", func() bool {
		var kind, name, status string
		require.NoError(r, r.db.QueryRowContext(r.ctx, "SHOW ENGINE INNODB STATUS").Scan(&kind, &name, &status))
		waitsHere := func(line string) bool {
			return strings.Contains(line, "`"+r.column("SELECT database()")[0]+"`") && strings.HasSuffix(line, "waiting")
		}
		return slices.ContainsFunc(strings.Split(status, "\n"), waitsHere)
	})
	require.NoError(r, first.Rollback())
	require.NoError(r, receive(r, added))
	for _, group := range numbered("group", 10) {
		b.commit(group, queue.Group(group))
	}
	require.NoError(r, second.Commit())
}

func TestARelayDeletesUnusedLocksAndSkipsHeldOnes(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.MariaDB)
	b := r.queue("mail")
	r.commit(b, "held")
	r.exec("INSERT INTO latchkey_outbox_lock SELECT seq * 3000000000000001, utc_timestamp() FROM seq_1_to_2500")
	r.exec("UPDATE latchkey_outbox_lock SET used_at = used_at - INTERVAL 2 MINUTE")
	b.commit("recent", queue.Group("recent"))
	holder := r.begin(b, "held")
	r.start(b.Run)
	r.await("two locks and the fences are left", func() bool {
		return r.column("SELECT concat(count(used_at), ' of ', count(*)) FROM latchkey_outbox_lock")[0] == "2 of 1002"
	})
	require.NoError(r, holder.Commit())
	require.Empty(r, r.log.String())
}
