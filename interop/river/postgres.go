package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/latchkey-go/latchkey/interop/internal/database"
)

const (
	createOrders = "CREATE TABLE orders (id bigserial PRIMARY KEY, number integer NOT NULL)"
	insertOrder  = "INSERT INTO orders (number) VALUES ($1)"
)

// pools are the connections to the database of one run.
type pools struct {
	producers *pgxpool.Pool
	consumer  *pgxpool.Pool // of River's worker or the relay, which so never waits for a producer's connection
}

// openPools creates a database with a table of orders.
func openPools(ctx context.Context, server *database.Server, conns int) (*pools, error) {
	dsn, err := server.NewDatabase(ctx)
	if err != nil {
		return nil, err
	}
	producers, err := pgxpool.New(ctx, fmt.Sprintf("%s&pool_max_conns=%d", dsn, conns))
	if err != nil {
		return nil, err
	}
	consumer, err := pgxpool.New(ctx, dsn)
	if err != nil {
		producers.Close()
		return nil, err
	}
	p := &pools{producers: producers, consumer: consumer}
	if _, err := producers.Exec(ctx, createOrders); err != nil {
		return nil, errors.Join(err, p.drop(ctx))
	}
	return p, nil
}

// drop closes the pools and drops the tables, so that their vacuum and checkpoint do not slow a later run.
func (p *pools) drop(ctx context.Context) error {
	p.consumer.Close()
	defer p.producers.Close()
	_, err := p.producers.Exec(ctx, "DROP SCHEMA public CASCADE")
	return err
}

// describePostgreSQL returns the version and the durability that the server reports.
func describePostgreSQL(ctx context.Context, server *database.Server) (string, error) {
	conn, err := pgx.Connect(ctx, server.DSN("postgres"))
	if err != nil {
		return "", err
	}
	const query = `SELECT format('PostgreSQL %s, fsync %s, synchronous_commit %s',
		current_setting('server_version'), current_setting('fsync'), current_setting('synchronous_commit'))`
	var description string
	err = conn.QueryRow(ctx, query).Scan(&description)
	return description, errors.Join(err, conn.Close(ctx))
}
