package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/interop/internal/database"
	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	outboxTimeout = 10 * time.Minute
	outboxConns   = 16
	rowWriters    = 4
	rowsPerTx     = 100
	relayPoll     = 20 * time.Millisecond
)

// The clients of an outboxRun.
const (
	writerClient = iota
	handlerClient
	otherClient
	outboxClients
)

// outboxRun is a scenario on a cluster and a fresh PostgreSQL server.
type outboxRun struct {
	*scaleRun
	db    *sql.DB
	users *env
}

// withOutbox starts PostgreSQL for a scenario. No other scenario needs it to be installed.
func withOutbox(measure func(context.Context, *outboxRun) error) func(context.Context, *scaleRun) error {
	return func(ctx context.Context, s *scaleRun) (err error) {
		ctx, cancel := context.WithTimeout(ctx, outboxTimeout)
		defer cancel()
		server, err := database.Start(ctx, database.Config{Kind: database.PostgreSQL})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, server.Stop()) }()
		db, err := sql.Open(server.Driver(), server.DSN("postgres"))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, db.Close()) }()
		db.SetMaxOpenConns(outboxConns)
		db.SetMaxIdleConns(outboxConns)
		if _, err := db.ExecContext(ctx, outbox.Schema); err != nil {
			return err
		}
		// These clients close before the database, which they query in the background.
		users, err := openEnv(s.cluster, outboxClients, outboxClients, true, s.duration)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, users.Close()) }()
		return measure(ctx, &outboxRun{scaleRun: s, db: db, users: users})
	}
}

func (r *outboxRun) openQueue(ctx context.Context, client int, name string) (*queue.Queue[[]byte], error) {
	return queue.Open[[]byte](ctx, r.users.client(client), name, queue.WithCodec[[]byte](rawCodec{}))
}

func (r *outboxRun) openOutbox(ctx context.Context, client int, name string) (*outbox.Queue[[]byte], error) {
	q, err := r.openQueue(ctx, client, name)
	if err != nil {
		return nil, err
	}
	return outbox.OpenQueue(ctx, r.db, q)
}

// transact commits what f does, unless f fails.
func (r *outboxRun) transact(ctx context.Context, f func(*sql.Tx) error) error {
	tx, err := r.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := f(tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

// relayBacklog commits the rows, and then has one relay move them into a queue without workers.
func relayBacklog(fullSize int) func(context.Context, *outboxRun) error {
	const name = "backlog"
	return func(ctx context.Context, r *outboxRun) error {
		rows := r.number(fullSize)
		box, err := r.openOutbox(ctx, writerClient, name)
		if err != nil {
			return err
		}
		if err := r.addRows(ctx, box, rows); err != nil {
			return err
		}
		err = r.noteHeapGrowth(ctx, "the relay's", func(ctx context.Context) error { return r.relayAll(ctx, box, rows) })
		if err != nil {
			return err
		}
		return r.checkJobs(ctx, name, rows)
	}
}

func (r *outboxRun) addRows(ctx context.Context, box *outbox.Queue[[]byte], rows int) error {
	transactions := (rows + rowsPerTx - 1) / rowsPerTx
	return inParallel(ctx, rowWriters, transactions, func(ctx context.Context, _, i int) error {
		return r.transact(ctx, func(tx *sql.Tx) error {
			for range min(rowsPerTx, rows-i*rowsPerTx) {
				if err := box.Enqueue(ctx, tx, []byte(payload)); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// relayAll runs the relay until the newest row is gone. Counting the rows instead would slow the database.
func (r *outboxRun) relayAll(ctx context.Context, box *outbox.Queue[[]byte], rows int) error {
	var newest string
	err := r.db.QueryRowContext(ctx, "SELECT id FROM latchkey_outbox ORDER BY seq DESC LIMIT 1").Scan(&newest)
	if err != nil {
		return err
	}
	began := time.Now()
	return beside(ctx, box.Run, func(ctx context.Context) error {
		for waits := true; waits; {
			if err := wait(ctx, relayPoll); err != nil {
				return err
			}
			err := r.db.QueryRowContext(ctx, "SELECT EXISTS (SELECT FROM latchkey_outbox WHERE id = $1)", newest).Scan(&waits)
			if err != nil {
				return err
			}
		}
		r.note("relayed rows", "/s", float64(rows)/time.Since(began).Seconds())
		return nil
	})
}

func (r *outboxRun) checkJobs(ctx context.Context, name string, rows int) error {
	q, err := r.openQueue(ctx, handlerClient, name)
	if err != nil {
		return err
	}
	stats, err := q.Stats(ctx)
	if err != nil {
		return err
	}
	if stats.Ready != rows {
		return fmt.Errorf("%d rows became %d jobs", rows, stats.Ready)
	}
	return nil
}
