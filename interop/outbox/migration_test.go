package outbox_test

import (
	"crypto/rand"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/database"
	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// withTwoTables returns a copy of r whose new database has the schema of the releases without homes.
func (r *rig) withTwoTables() *rig {
	schema, err := os.ReadFile("testdata/two-tables-" + string(r.server.Kind) + ".sql")
	require.NoError(r, err)
	other := r.withEmptyDatabase(r.server)
	other.execScript(string(schema))
	return other
}

// insertAsEarlierReleases adds a job of the queue "mail", whose payload is "old", with the statement of those releases.
func (r *rig) insertAsEarlierReleases() string {
	r.exec("INSERT INTO latchkey_outbox (id, destination, data) VALUES (?, ?, ?)",
		rand.Text(), r.namespace+"queue/mail", []byte("\x01"+`{"payload":"b2xk","group":"Zw=="}`))
	return "old"
}

// openAdvice returns the SQL in the error of OpenQueue: the schema, and the grants.
func (r *rig) openAdvice() (schema, grants string) {
	r.Helper()
	jobs, err := queue.Open[[]byte](r.ctx, r.client, "mail")
	require.NoError(r, err)
	_, err = outbox.OpenQueue(r.ctx, r.db, jobs)
	require.Error(r, err)
	advice := scripts(err.Error())
	require.Len(r, advice, 2, err)
	return advice[0], advice[1]
}

// withRole returns a copy of r whose pool uses a new role of PostgreSQL. It has privileges on the first two tables.
func (r *rig) withRole(privileges string) *rig {
	name := `App's "role" ` + rand.Text()
	quoted := `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
	r.exec("CREATE ROLE " + quoted + " LOGIN")
	r.exec("GRANT " + privileges + " ON latchkey_outbox, latchkey_outbox_source TO " + quoted)
	return r.withParameters("user=" + url.PathEscape(name))
}

func TestTheAdvisedMigrationKeepsRowsAndEarlierWriters(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		r = r.withTwoTables()
		want := []string{r.insertAsEarlierReleases()}
		schema, _ := r.openAdvice()
		r.execScript(schema)
		want = append(want, r.insertAsEarlierReleases())
		r.createTables()

		b := r.queue("mail")
		want = append(want, r.commit(b, "new")...)
		r.drain(b)
		r.requireStored(b, want...)
		requireCommitOrder(r, r.queue("orders"))
	})
}

func TestTheAdviceCompletesAPartialMigration(t *testing.T) {
	damages := map[database.Kind][]string{
		database.PostgreSQL: {
			"DROP TABLE latchkey_outbox_home",
			"DROP FUNCTION latchkey_outbox_renumber CASCADE",
			"ALTER TABLE latchkey_outbox DISABLE TRIGGER latchkey_outbox_commit",
		},
		database.MariaDB: {"DROP TABLE latchkey_outbox_home", "DROP TABLE latchkey_outbox_lock"},
	}
	onEachDatabase(t, func(r *rig) {
		for _, damage := range damages[r.server.Kind] {
			r.run(damage, func(r *rig) {
				r.exec(damage)
				schema, _ := r.openAdvice()
				r.execScript(schema)
				requireCommitOrder(r, r.queue("mail"))
			})
		}
	})
}

func TestTheMigrationNeedsNewGrantsOnlyForNewProcesses(t *testing.T) {
	t.Parallel()
	owner := newRig(t, database.PostgreSQL).withTwoTables()
	r := owner.withRole("SELECT, INSERT, UPDATE, DELETE")
	writer := owner.withRole("INSERT")
	owner.createTables()
	want := writer.insertAsEarlierReleases()

	_, grants := r.openAdvice()
	owner.execScript(grants)
	b := r.queue("mail")
	r.drain(b)
	r.requireStored(b, want)
	requireCommitOrder(r, r.queue("orders"))
}

// A log escapes double quotes, so SQL with them cannot be pasted from it.
func TestTheGrantForAPlainRoleCanBePastedFromTheLog(t *testing.T) {
	t.Parallel()
	owner := newRig(t, database.PostgreSQL)
	name := "app_" + strings.ToLower(rand.Text())
	owner.exec("CREATE ROLE " + name + " LOGIN")
	owner.exec("GRANT SELECT, UPDATE ON ALL TABLES IN SCHEMA public TO " + name)
	owner.commit(owner.queue("mail"), "row")

	r := owner.withParameters("user=" + name)
	r.start(r.queue("mail").Run)
	grant := r.awaitAdvice("permission denied")[0]
	require.Contains(r, r.log.String(), grant)
}

func TestMissingGrantsAreAdvisedBeforeACommitFails(t *testing.T) {
	t.Parallel()
	owner := newRig(t, database.PostgreSQL)
	owner.exec("GRANT SELECT ON latchkey_outbox_home TO PUBLIC")
	r := owner.withRole("SELECT, INSERT, DELETE")
	r.openAdvice()
	owner.exec("GRANT UPDATE ON latchkey_outbox TO PUBLIC")

	b := r.queue("mail")
	want := r.commit(b, "row")
	r.start(b.Run)
	owner.execScript(r.awaitAdvice("permission denied")[0])
	r.awaitWaiting(0)
	r.requireStored(b, want...)
}
