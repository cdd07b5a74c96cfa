package outbox_test

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/database"
)

// Phrases of the relay's errors.
const (
	logCopy         = "is a copy"
	logOtherCluster = "belong to another cluster"
	logDisplaced    = "from another copy"
)

// withCopy returns a copy of r with a new client, and a new database into which a dump of r's was restored.
func (r *rig) withCopy() *rig {
	other := r.withEmptyDatabase(r.server).withClient()
	if r.server.Kind == database.PostgreSQL {
		dump := r.runPostgreSQLTool(nil, "pg_dump", r.dsn)
		r.runPostgreSQLTool(dump, "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", other.dsn)
		return other
	}
	other.createTables()
	original := r.column("SELECT database()")[0]
	const columns = "id, seq, destination, data, created_at, refused"
	other.exec("INSERT INTO latchkey_outbox (" + columns + ") SELECT " + columns + " FROM " + original + ".latchkey_outbox")
	for _, table := range []string{"latchkey_outbox_source", "latchkey_outbox_home"} {
		other.exec("INSERT INTO " + table + " SELECT * FROM " + original + "." + table)
	}
	return other
}

func (r *rig) runPostgreSQLTool(input []byte, name string, args ...string) []byte {
	server, err := database.PostgreSQL.Program()
	require.NoError(r, err)
	var stderr strings.Builder
	cmd := exec.CommandContext(r.ctx, filepath.Join(filepath.Dir(server), name), args...)
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	require.NoError(r, err, stderr.String())
	return output
}

// settle relays a row, so that the destination has a home.
func (r *rig) settle(b box) []string {
	values := r.commit(b, "first")
	r.drain(b)
	return values
}

// Guarantee of recipes/outbox: One home.
func TestOneStatementMovesTheHomeToARestoredDatabase(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		wantNews := r.settle(r.topic("news"))
		wantNews = append(wantNews, r.commit(r.topic("news"), "waiting")...)
		wantMail := r.commit(r.queue("mail"), numbered("row", manyRows)...)
		r.freeze(func(r *rig) box { return r.queue("mail") }, afterCommit).cancel()
		relayed := r.queue("mail").stored()
		require.NotEmpty(r, relayed, "the dump has rows that are relayed but not deleted")

		restored := r.withCopy()
		mail := restored.queue("mail")
		news := restored.topic("news")
		restored.start(mail.Run)
		restored.start(news.Run)
		advice := restored.awaitAdvice(logCopy)
		require.EqualValues(r, manyRows, restored.stats(mail).Waiting)
		r.requireStored(mail, relayed...)

		require.Equal(r, 1, strings.Count(advice[0], ";"))
		restored.execScript(advice[0])
		restored.awaitWaiting(0)
		r.requireStored(mail, wantMail...)
		r.requireStored(news, wantNews...)
		restored.awaitLog("outbox database replaces another")

		r.start(r.queue("mail").Run)
		r.awaitAdvice(logDisplaced)
		r.requireStored(mail, wantMail...)
	})
}

// Guarantee of recipes/outbox: One home.
func TestACopyIsDetachedFromItsOriginal(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		original := r.queue("mail")
		want := r.settle(original)
		want = append(want, r.commit(original, "in both")...)
		copied := r.withCopy()
		b := copied.queue("mail")
		copied.start(b.Run)
		copied.execScript(copied.awaitAdvice(logCopy)[1])

		want = append(want, copied.commit(b, "in the copy")...)
		copied.awaitWaiting(0)
		r.drain(original)
		r.requireStored(original, want...)
		require.Empty(r, r.log.String())
	})
}

func TestACopyTakesNoHomeThatIsYoungerThanIt(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		r.settle(r.topic("news"))
		original := r.queue("mail")
		want := r.commit(original, "in both")
		copied := r.withCopy()
		r.drain(original)

		copied.start(copied.queue("mail").Run)
		copied.awaitAdvice(logCopy)
		want = append(want, r.commit(original, "later")...)
		r.drain(original)
		r.requireStored(original, want...)
	})
}

func TestAnOriginalTakesItsHomeBack(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		original := r.queue("mail")
		want := r.settle(original)
		copied := r.withCopy()
		copied.exec("DELETE FROM latchkey_outbox_home")
		want = append(want, copied.settle(copied.queue("mail"))...)

		want = append(want, r.commit(original, "waiting")...)
		r.start(original.Run)
		r.execScript(r.awaitAdvice(logDisplaced)[0])
		r.awaitWaiting(0)
		r.requireStored(original, want...)
	})
}

// Guarantee of recipes/outbox: One home.
func TestASecondClusterGetsTheRowsOnlyAfterItsStatement(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		r = r.withNamespace(r.namespace + `it's \ a; "test"/`)
		first := r.queue("mail")
		r.settle(r.topic("news"))
		kept := r.settle(first)
		moved := r.commit(first, "waiting")

		other := r.withCluster(harness.Latchkey)
		second := other.queue("mail")
		stop := other.start(second.Run)
		advice := other.awaitAdvice(logOtherCluster)
		require.Empty(r, second.stored())

		other.execScript(advice[0])
		other.awaitWaiting(0)
		stop()
		other.requireStored(second, moved...)
		require.Len(r, r.column("SELECT home FROM latchkey_outbox_home"), 2, "the topic keeps its home")

		r.commit(first, "later")
		r.start(first.Run)
		r.awaitAdvice(logOtherCluster)
		r.requireStored(first, kept...)
	})
}

func TestTheClusterIsRestoredFromBeforeTheHome(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		want := r.settle(b)
		_, err := r.client.Delete(r.ctx, "outbox/", client.Prefix())
		require.NoError(r, err)
		want = append(want, r.commit(b, "waiting")...)
		r.start(b.Run)
		r.execScript(r.awaitAdvice("as in a restore")[0])
		r.awaitWaiting(0)
		r.requireStored(b, want...)
	})
}

func TestRelaysThatStartTogetherAgreeOnAHome(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		want := r.commit(b, numbered("row", manyRows)...)
		var relays []box
		for range 6 {
			relays = append(relays, r.queue("mail"))
		}
		for _, relay := range relays {
			r.start(relay.Run)
		}
		r.awaitWaiting(0)
		r.requireStored(b, want...)
		require.Empty(r, r.log.String())
	})
}

func TestAPausedRelayOfTheOriginalCommitsNothingAfterTheMove(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		want := r.settle(b)
		r.commit(b, "left behind")
		open := func(r *rig) box { return r.queue("mail") }
		paused := r.freeze(open, func(s step) bool { return s.commits })
		copied := r.withCopy()
		copied.exec("DELETE FROM latchkey_outbox_home")
		copied.freeze(open, func(s step) bool { return s.commits }).cancel()

		paused.resume <- nil
		require.NoError(r, paused.log.Await(r.ctx, logDisplaced))
		r.requireStored(b, want...)
	})
}
