package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq" // the driver "postgres"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/mysqldialect"
	"github.com/uptrace/bun/dialect/pgdialect"
	_ "github.com/uptrace/bun/driver/pgdriver" // the driver "pg"
	"github.com/uptrace/bun/schema"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/latchkey-go/latchkey/interop/internal/database"
	"github.com/latchkey-go/latchkey/recipes/outbox"
)

var errRollBack = errors.New("roll back")

// transactor runs body in a transaction, which it commits if body returns nil.
type transactor func(body func(outbox.Tx) error) error

// library connects to r's database as an application would.
type library func(r *rig) (*sql.DB, transactor)

func TestDrivers(t *testing.T) {
	libraries := map[database.Kind]map[string]library{
		database.PostgreSQL: {
			"pgx":                         databaseSQL("pgx", ""),
			"pgx, simple protocol":        databaseSQL("pgx", "&default_query_exec_mode=simple_protocol"),
			"pgx, exec mode":              databaseSQL("pgx", "&default_query_exec_mode=exec"),
			"native pgx":                  nativePgx(""),
			"native pgx, simple protocol": nativePgx("&default_query_exec_mode=simple_protocol"),
			"pq":                          databaseSQL("postgres", ""),
			"pq, binary parameters":       databaseSQL("postgres", "&binary_parameters=yes"),
			"GORM":                        gormWith(gormpostgres.Open, &gorm.Config{}),
			"GORM, PrepareStmt":           gormWith(gormpostgres.Open, &gorm.Config{PrepareStmt: true}),
			"Bun":                         bunWith("pg", pgdialect.New()),
			"Bun, pgx":                    bunWith("pgx", pgdialect.New()),
		},
		database.MariaDB: {
			"mysql":                    databaseSQL("mysql", ""),
			"mysql, interpolateParams": databaseSQL("mysql", "&interpolateParams=true"),
			"mysql, parseTime":         databaseSQL("mysql", "&parseTime=true&clientFoundRows=true"),
			"mysql, latin1":            databaseSQL("mysql", "&charset=latin1"),
			"mysql, ANSI":              databaseSQL("mysql", "&sql_mode='ANSI,TRADITIONAL,ONLY_FULL_GROUP_BY,NO_BACKSLASH_ESCAPES'"),
			"mysql, empty is NULL":     databaseSQL("mysql", "&sql_mode='EMPTY_STRING_IS_NULL,STRICT_TRANS_TABLES'"),
			"mysql, ORACLE":            databaseSQL("mysql", "&sql_mode='ORACLE,EMPTY_STRING_IS_NULL'"),
			"GORM":                     gormWith(gormmysql.Open, &gorm.Config{}),
			"GORM, PrepareStmt":        gormWith(gormmysql.Open, &gorm.Config{PrepareStmt: true}),
			"Bun":                      bunWith("mysql", mysqldialect.New()),
		},
	}
	onEachDatabase(t, func(r *rig) {
		for name, connect := range libraries[r.server.Kind] {
			r.run(name, func(r *rig) { useEveryStatement(r, connect) })
		}
	})
}

func useEveryStatement(r *rig, connect library) {
	db, transact := connect(r)
	r = r.withPool(db)
	r.exec("DROP TABLE latchkey_outbox, latchkey_outbox_source, latchkey_outbox_home")
	r.exec("DROP TABLE IF EXISTS latchkey_outbox_lock")
	r.createTables()
	b := r.queue("mail")

	err := transact(func(tx outbox.Tx) error {
		assert.NoError(r, b.add(r.ctx, tx, "rolled back"))
		return errRollBack
	})
	require.ErrorIs(r, err, errRollBack)
	for _, value := range append([]string{"damaged"}, awkwardTexts...) {
		require.NoError(r, transact(func(tx outbox.Tx) error { return b.add(r.ctx, tx, value) }))
	}
	r.exec("UPDATE latchkey_outbox SET data = substr(data, 1, 1) WHERE id = ?", r.waiting()[0])
	require.EqualValues(r, 1+len(awkwardTexts), r.stats(b).Waiting)

	r.drain(b)
	r.requireStored(b, awkwardTexts...)
	require.Equal(r, outbox.Stats{Refused: 1}, r.stats(b))
}

func databaseSQL(driverName, parameters string) library {
	return func(r *rig) (*sql.DB, transactor) {
		db := r.openPool(driverName, r.dsn+parameters)
		return db, func(body func(outbox.Tx) error) error { return inTransaction(r.ctx, db, body) }
	}
}

func inTransaction(ctx context.Context, db *sql.DB, body func(outbox.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := body(tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

func nativePgx(parameters string) library {
	return func(r *rig) (*sql.DB, transactor) {
		pool, err := pgxpool.New(r.ctx, r.dsn+parameters)
		require.NoError(r, err)
		r.Cleanup(pool.Close)
		return stdlib.OpenDBFromPool(pool), func(body func(outbox.Tx) error) error {
			return pgx.BeginFunc(r.ctx, pool, func(tx pgx.Tx) error { return body(outbox.Pgx(tx)) })
		}
	}
}

func gormWith(dialector func(dsn string) gorm.Dialector, config *gorm.Config) library {
	return func(r *rig) (*sql.DB, transactor) {
		orm, err := gorm.Open(dialector(r.dsn), config)
		require.NoError(r, err)
		db, err := orm.DB()
		require.NoError(r, err)
		return db, func(body func(outbox.Tx) error) error {
			return orm.Transaction(func(tx *gorm.DB) error { return body(tx.Statement.ConnPool.(outbox.Tx)) })
		}
	}
}

func bunWith(driverName string, dialect schema.Dialect) library {
	return func(r *rig) (*sql.DB, transactor) {
		orm := bun.NewDB(r.openPool(driverName, r.dsn), dialect)
		return orm.DB, func(body func(outbox.Tx) error) error {
			return orm.RunInTx(r.ctx, nil, func(_ context.Context, tx bun.Tx) error { return body(tx.Tx) })
		}
	}
}

func TestAPoolOfOneConnection(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		r.db.SetMaxOpenConns(1)
		b := open(r)
		want := r.commit(b, numbered("before", manyRows)...)
		r.start(b.Run)
		want = append(want, r.commit(b, numbered("during", manyRows)...)...)
		r.awaitWaiting(0)
		r.requireStored(b, want...)
		require.Zero(r, r.stats(b))
	})
}
