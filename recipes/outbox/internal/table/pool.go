package table

import (
	"context"
	"database/sql"
	"errors"

	"github.com/latchkey-go/latchkey/recipes/internal/callback"
)

// ErrClosed replaces the error of a closed *sql.DB, which has the same text and is not exported.
var ErrClosed = errors.New("sql: database is closed")

// run returns the result of a statement, or returns when ctx ends. Some drivers, such as lib/pq, ignore the context while a
// connection is silent. The statement then keeps its goroutine until that connection fails, and may still be executed.
func run(ctx context.Context, statement func(context.Context) error) error {
	err := callback.Within(ctx, statement)
	if err != nil && err.Error() == ErrClosed.Error() {
		return ErrClosed
	}
	return err
}

func exec(ctx context.Context, db *sql.DB, statement string, args ...any) error {
	return run(ctx, func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, statement, args...)
		return err
	})
}

// query returns all rows of a result.
func query[R any](ctx context.Context, db *sql.DB, scan func(*sql.Rows, *R) error, statement string, args ...any) ([]R, error) {
	var rows []R // after an error, the statement may still append to it
	err := run(ctx, func(ctx context.Context) error {
		result, err := db.QueryContext(ctx, statement, args...)
		if err != nil {
			return err
		}
		defer func() { _ = result.Close() }() // Err has its error
		for result.Next() {
			var row R
			if err := scan(result, &row); err != nil {
				return err
			}
			rows = append(rows, row)
		}
		return result.Err()
	})
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// queryOne returns the only row of a result.
func queryOne[R any](ctx context.Context, db *sql.DB, scan func(*sql.Rows, *R) error, statement string, args ...any) (R, error) {
	var none R
	rows, err := query(ctx, db, scan, statement, args...)
	if err != nil {
		return none, err
	}
	if len(rows) == 0 {
		return none, sql.ErrNoRows
	}
	return rows[0], nil
}

// scanValue scans a row of one column.
func scanValue[V any](r *sql.Rows, value *V) error { return r.Scan(value) }
