package outbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/database"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/outbox"
)

// Lines of the outbox's log.
const (
	logCannotRelay = "outbox cannot relay; rows wait"
	logRefused     = "outbox row was refused"
	logDropped     = "outbox row was dropped"
	logOldRows     = "outbox rows have waited too long"
	logHasRefused  = "outbox has refused rows"
)

// manyRows is more than a relay moves in one round.
const manyRows = 70

var namespaces atomic.Int64

func newNamespace() string { return fmt.Sprintf("app%d/", namespaces.Add(1)) }

// rig is one instance of an application: a pool for a database of its own, and a client in a namespace of its own.
type rig struct {
	*testing.T
	ctx context.Context

	server   *database.Server
	dsn      string
	db       *sql.DB
	observer *sql.DB // has the default settings, so its queries have no serialization failures

	cluster   *harness.Cluster
	namespace string
	client    *client.Client
	log       *logtest.Recorder
	hooks     *hookRecorder
}

// onEachDatabase runs a test on each kind of database, in parallel with other tests.
func onEachDatabase(t *testing.T, test func(*rig)) {
	t.Parallel()
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			test(newRig(t, kind))
		})
	}
}

// onEachDestination is onEachDatabase, once for a queue and once for a topic.
func onEachDestination(t *testing.T, test func(*rig, opener)) {
	onEachDatabase(t, func(r *rig) {
		r.run("queue", func(r *rig) { test(r, func(r *rig) box { return r.queue("mail") }) })
		r.run("topic", func(r *rig) { test(r, func(r *rig) box { return r.topic("mail") }) })
	})
}

func newRig(t *testing.T, kind database.Kind) *rig {
	if _, err := kind.Program(); err != nil {
		testrun.Missing(t, err)
	}
	r := &rig{T: t, ctx: interoptest.Context(t), cluster: sharedCluster, namespace: newNamespace()}
	return r.withDatabase(sharedServers[kind]).withClient()
}

// run runs a subtest with empty tables and a new namespace, which is faster than a new database.
func (r *rig) run(name string, test func(*rig)) bool {
	return r.Run(name, func(t *testing.T) {
		sub := *r
		sub.T = t
		sub.ctx = interoptest.Context(t)
		sub.exec("DELETE FROM latchkey_outbox")
		sub.exec("DELETE FROM latchkey_outbox_source")
		sub.exec("DELETE FROM latchkey_outbox_home")
		test(sub.withNamespace(newNamespace()))
	})
}

// withDatabase returns a copy of r with a new database that has the outbox's tables.
func (r *rig) withDatabase(server *database.Server) *rig {
	other := r.withEmptyDatabase(server)
	other.createTables()
	return other
}

func (r *rig) withEmptyDatabase(server *database.Server) *rig {
	dsn, err := server.NewDatabase(r.ctx)
	require.NoError(r, err)
	other := r.withPool(r.openPool(server.Driver(), dsn))
	other.server = server
	other.dsn = dsn
	other.observer = other.db
	return other
}

// withParameters returns a copy of r with a new pool, whose data source name has further parameters.
func (r *rig) withParameters(parameters string) *rig {
	return r.withPool(r.openPool(r.server.Driver(), r.dsn+"&"+parameters))
}

// withPool returns a copy of r that uses db, and closes db after the test.
func (r *rig) withPool(db *sql.DB) *rig {
	r.Cleanup(func() { assert.NoError(r, db.Close()) })
	other := *r
	other.db = db
	return &other
}

func (r *rig) openPool(driverName, dsn string) *sql.DB {
	db, err := sql.Open(driverName, dsn)
	require.NoError(r, err)
	db.SetMaxIdleConns(10)
	return db
}

// withCluster returns a copy of r with a new cluster of one member.
func (r *rig) withCluster(kind harness.Kind, flags ...string) *rig {
	other := *r
	other.cluster = interoptest.Start(r.T, string(kind), 1, flags...)
	return other.withClient()
}

func (r *rig) withNamespace(namespace string) *rig {
	other := *r
	other.namespace = namespace
	return other.withClient()
}

// withClient returns a copy of r with a new client, log and hooks, as another process would have.
func (r *rig) withClient(opts ...grpc.DialOption) *rig {
	other := *r
	other.log = &logtest.Recorder{}
	other.hooks = &hookRecorder{}
	c, err := client.New(client.Config{
		Endpoints:   r.cluster.Endpoints(),
		Namespace:   r.namespace,
		Logger:      other.log.Logger(slog.LevelWarn),
		Hooks:       other.hooks.set(),
		DialOptions: opts,
	})
	require.NoError(r, err)
	r.Cleanup(func() {
		_ = c.Close() // the test may have stopped the cluster
		if r.Failed() && other.log.String() != "" {
			r.Log(other.log)
		}
	})
	other.client = c
	return &other
}

// choose returns the text for r's kind of database.
func (r *rig) choose(postgreSQL, mariaDB string) string {
	if r.server.Kind == database.PostgreSQL {
		return postgreSQL
	}
	return mariaDB
}

func (r *rig) createTables() {
	if r.server.Kind == database.PostgreSQL {
		r.exec(outbox.Schema)
		return
	}
	for _, statement := range outbox.MySQLSchema {
		r.exec(statement)
	}
}

// exec executes a statement whose placeholders are question marks.
func (r *rig) exec(statement string, args ...any) {
	r.Helper()
	for i := range args {
		statement = strings.Replace(statement, "?", r.choose(fmt.Sprint("$", i+1), "?"), 1)
	}
	_, err := r.db.ExecContext(r.ctx, statement, args...)
	require.NoError(r, err)
}

// column returns the results of a query for one column.
func (r *rig) column(query string) []string {
	r.Helper()
	rows, err := r.observer.QueryContext(r.ctx, query)
	require.NoError(r, err)
	var values []string
	for rows.Next() {
		var value string
		assert.NoError(r, rows.Scan(&value))
		values = append(values, value)
	}
	require.NoError(r, rows.Err())
	return values
}

// waiting returns the IDs of the rows that are not refused, oldest first.
func (r *rig) waiting() []string {
	r.Helper()
	return r.column("SELECT id FROM latchkey_outbox WHERE refused IS NULL ORDER BY seq")
}

func (r *rig) awaitWaiting(n int) {
	r.Helper()
	r.await(fmt.Sprint(n, " rows wait"), func() bool { return len(r.waiting()) == n })
}

func (r *rig) awaitLog(phrase string) {
	r.Helper()
	require.NoError(r, r.log.Await(r.ctx, phrase))
}

func (r *rig) await(what string, condition func() bool) {
	r.Helper()
	for !condition() {
		require.True(r, backoff.Sleep(r.ctx, 5*time.Millisecond), "timed out waiting until %s", what)
	}
}

func receive[T any](r *rig, from <-chan T) T {
	r.Helper()
	var value T
	select {
	case value = <-from:
	case <-r.ctx.Done():
		r.Fatal("timed out waiting for a channel")
	}
	return value
}

// start runs a function until stop is called or the test ends. The function must then return nil.
func (r *rig) start(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(r, run(ctx)) })
	stop = func() {
		cancel()
		running.Wait()
	}
	r.Cleanup(stop)
	return stop
}

// numbered returns n distinct values in ascending order.
func numbered(prefix string, n int) []string {
	values := make([]string, n)
	for i := range values {
		values[i] = fmt.Sprintf("%s%05d", prefix, i)
	}
	return values
}
