package outbox_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/database"
)

const (
	backlogRows = 45_000
	// measuredRows take 20 rounds, so a statement that reads the table in each round exceeds scansMax.
	measuredRows = 1_200
	// scansMax allows for the poll that finds the backlog, and for Stats.
	scansMax = 12
)

// backlogRig has a running relay with a pool of one connection, which keeps its plans and can flush its counters.
type backlogRig struct {
	*rig
	box         queueBox
	destination string
	data        []byte
}

func newBacklogRig(t *testing.T, planCacheMode string) *backlogRig {
	r := &backlogRig{rig: newRig(t, database.PostgreSQL).withParameters("plan_cache_mode=" + planCacheMode)}
	r.db.SetMaxOpenConns(1)
	r.exec("ALTER TABLE latchkey_outbox SET (autovacuum_enabled = false)")
	r.box = r.queue("mail")
	r.box.commit("model")
	row := r.db.QueryRowContext(r.ctx, "SELECT destination, data FROM latchkey_outbox")
	require.NoError(r, row.Scan(&r.destination, &r.data))
	r.exec("TRUNCATE latchkey_outbox")
	r.start(r.box.Run)
	return r
}

const insertRows = `INSERT INTO latchkey_outbox (id, destination, data)
	SELECT gen_random_uuid(), ?, ? FROM generate_series(1, ?)`

func (r *backlogRig) insert(destination string, rows int) {
	r.Helper()
	r.exec(insertRows, destination, r.data, rows)
}

// relay inserts rows, and waits until some of them are jobs.
func (r *backlogRig) relay(inserted, awaited int) {
	r.Helper()
	want := r.jobs() + awaited
	r.insert(r.destination, inserted)
	r.await(fmt.Sprint(want, " jobs exist"), func() bool { return r.jobs() >= want })
}

func (r *backlogRig) jobs() int {
	r.Helper()
	stats, err := r.box.jobs.Stats(r.ctx)
	require.NoError(r, err)
	return stats.Ready
}

// cachePlans runs each statement more often than the five times after which PostgreSQL may keep its plan.
func (r *backlogRig) cachePlans() {
	r.Helper()
	r.relay(7*manyRows, 7*manyRows)
}

func (r *backlogRig) rowsRead() int { return r.counter("seq_tup_read + idx_tup_fetch") }

// counter returns an expression of the table's statistics.
func (r *backlogRig) counter(expression string) int {
	r.Helper()
	r.exec("SELECT pg_stat_force_next_flush()")
	counts := r.column("SELECT " + expression + " FROM pg_stat_user_tables WHERE relname = 'latchkey_outbox'")
	n, err := strconv.Atoi(counts[0])
	require.NoError(r, err)
	return n
}

// requireFewReads checks how often the table is read while work runs.
func (r *backlogRig) requireFewReads(work func()) {
	r.Helper()
	before := r.rowsRead()
	work()
	read := r.rowsRead() - before
	require.Less(r, read, scansMax*backlogRows, "rows read")
}

func (r *backlogRig) relayBacklog() { r.relay(backlogRows, measuredRows) }

func TestASuddenBacklogIsNotReadInEachRound(t *testing.T) {
	t.Parallel()
	histories := map[string]func(*backlogRig){
		"never analyzed":      func(*backlogRig) {},
		"analyzed when empty": func(r *backlogRig) { r.exec("VACUUM ANALYZE latchkey_outbox") },
		"analyzed with one row": func(r *backlogRig) {
			r.insert("other", 1)
			r.exec("ANALYZE latchkey_outbox")
		},
		"vacuumed but not truncated": func(r *backlogRig) {
			r.insert("other", backlogRows)
			r.exec("DELETE FROM latchkey_outbox")
			r.exec("VACUUM (ANALYZE, TRUNCATE false) latchkey_outbox")
		},
		"vacuumed with few rows on many pages": func(r *backlogRig) {
			r.insert("other", backlogRows/4)
			r.insert("last", 10)
			r.exec("DELETE FROM latchkey_outbox WHERE destination = 'other'")
			r.exec("VACUUM ANALYZE latchkey_outbox")
		},
		"analyzed with another destination's rows": func(r *backlogRig) {
			r.insert("other", backlogRows/4)
			r.exec("ANALYZE latchkey_outbox")
		},
		"truncated after an earlier backlog": func(r *backlogRig) {
			r.insert("other", 1)
			r.exec("ANALYZE latchkey_outbox")
			r.relayBacklog()
			r.exec("DELETE FROM latchkey_outbox")
			r.exec("VACUUM latchkey_outbox")
		},
	}
	for name, history := range histories {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newBacklogRig(t, "auto")
			history(r)
			r.cachePlans()
			r.requireFewReads(r.relayBacklog)
		})
	}
}

func TestAnotherDestinationsBacklogIsNotReadInEachRound(t *testing.T) {
	t.Parallel()
	r := newBacklogRig(t, "force_generic_plan")
	r.insert("other", 1)
	r.exec("ANALYZE latchkey_outbox")
	useEachStatement := func() {
		for range 20 {
			r.exec(insertRows, r.destination, []byte{}, 1) // is refused
			r.relay(1, 1)
			r.stats(r.box)
		}
	}
	useEachStatement()
	r.requireFewReads(func() {
		r.insert("other", backlogRows)
		useEachStatement()
	})
}

// The planner expects so few rows that it would scan the table for ten ids.
func TestASingleRowIsDeletedWithoutAScan(t *testing.T) {
	t.Parallel()
	r := newBacklogRig(t, "auto")
	r.insert("other", backlogRows)
	r.insert("last", 3)
	r.exec("DELETE FROM latchkey_outbox WHERE destination = 'other'")
	r.exec("VACUUM ANALYZE latchkey_outbox")
	const rows = 20
	before := r.counter("seq_scan")
	for range rows {
		r.relay(1, 1)
	}
	require.Less(r, r.counter("seq_scan")-before, rows/2, "scans")
}
