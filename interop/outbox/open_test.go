package outbox_test

import (
	"crypto/rand"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/database"
	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestOpenNamesTheSchemaIfATableIsMissing(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		jobs := r.queue("mail").jobs
		messages := r.topic("news").messages
		schema := r.choose("outbox.Schema", "outbox.MySQLSchema")
		for _, table := range []string{"latchkey_outbox", "latchkey_outbox_source"} {
			r.exec("DROP TABLE " + table)
			_, err := outbox.OpenQueue(r.ctx, r.db, jobs)
			require.ErrorContains(r, err, schema)
			_, err = outbox.OpenTopic(r.ctx, r.db, messages)
			require.ErrorContains(r, err, schema)
			r.createTables()
		}
	})
}

func TestRepeatingTheSchemaKeepsRowsAndIdentity(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		b := open(r)
		want := r.commit(b, numbered("row", manyRows)...)
		r.freeze(open, afterCommit).cancel()
		r.createTables()
		r.drain(b)
		r.requireStored(b, want...)
	})
}

func TestOpenRefusesUnsafeMySQLSettings(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.MariaDB)
	jobs := r.queue("mail").jobs
	messages := r.topic("news").messages
	for setting, reason := range map[string]string{
		"tx_isolation='READ-UNCOMMITTED'": "UNCOMMITTED",
		"autocommit=0":                    "autocommit is OFF",
		"sql_safe_updates=1":              "sql_safe_updates is ON",
	} {
		db := r.withParameters(setting).db
		_, err := outbox.OpenQueue(r.ctx, db, jobs)
		require.ErrorContains(r, err, reason)
		_, err = outbox.OpenTopic(r.ctx, db, messages)
		require.ErrorContains(r, err, reason)
	}
}

func TestMySQLTablesHaveTransactionsWhateverTheDefaultEngine(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.MariaDB).withParameters("default_storage_engine=MyISAM")
	r.exec("DROP TABLE latchkey_outbox, latchkey_outbox_source")
	r.createTables()
	require.NoError(r, r.begin(r.queue("mail"), "rolled back").Rollback())
	require.Empty(r, r.waiting())
}

func TestALongNamespaceWorksOrIsRefusedByOpen(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		const destinationBytesMax = 2048
		namespace := r.namespace
		for len(namespace) < destinationBytesMax {
			namespace += rand.Text() // PostgreSQL would compress a repetition
		}
		r = r.withNamespace(namespace[:destinationBytesMax-len("queue/mail")])
		b := r.queue("mail")
		r.commit(b, "row")
		r.drain(b)
		r.requireStored(b, "row")

		longer, err := queue.Open[string](r.ctx, r.client, "mails")
		require.NoError(r, err)
		_, err = outbox.OpenQueue(r.ctx, r.db, longer)
		require.ErrorContains(r, err, "the limit is 2048")
	})
}
