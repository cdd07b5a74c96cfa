package outbox

import (
	"context"
	"database/sql"
	"database/sql/driver"
)

// Tx is a transaction in the outbox's database, such as a *sql.Tx. That of GORM is tx.Statement.ConnPool.(outbox.Tx), and
// [Pgx] adapts that of pgx. The outbox never calls Commit: the method keeps a *sql.DB from compiling.
//
// With Bun, pass tx.Tx. A bun.Tx compiles too, but drops the arguments of PostgreSQL's placeholders, so the insert fails
// with "there is no parameter $1".
type Tx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	Commit() error
}

// PgxTx is the part of pgx.Tx that [Pgx] needs.
type PgxTx[R any] interface {
	Exec(ctx context.Context, query string, args ...any) (R, error)
	Commit(ctx context.Context) error
}

// Pgx adapts a pgx.Tx. For the outbox's *sql.DB, pass the pool to pgx's stdlib.OpenDBFromPool.
func Pgx[R any](tx PgxTx[R]) Tx { return pgxTx[R]{tx} }

type pgxTx[R any] struct{ tx PgxTx[R] }

func (p pgxTx[R]) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	_, err := p.tx.Exec(ctx, query, args...)
	return driver.ResultNoRows, err
}

func (p pgxTx[R]) Commit() error { return p.tx.Commit(context.Background()) }
