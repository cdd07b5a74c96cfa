package outbox_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/outbox"
)

// orders is an application whose transactions each insert an order and add its ID to an outbox. The table of orders
// says which of them have committed, even if a crash hid that from the writer.
type orders struct {
	rig       *rig
	lastID    atomic.Int64
	committed atomic.Int64
	failures  events[error]
	stops     []func()
}

func (r *rig) newOrders() *orders {
	r.exec("DROP TABLE IF EXISTS orders")
	r.exec("CREATE TABLE orders (id bigint PRIMARY KEY)")
	return &orders{rig: r}
}

func (o *orders) startWriter(b box) {
	stop := o.rig.start(func(ctx context.Context) error {
		for backoff.Sleep(ctx, 2*time.Millisecond) {
			// Stopping does not cancel a transaction, which could then commit after verify has read the tables.
			err := inTransaction(o.rig.ctx, o.rig.db, func(tx outbox.Tx) error { return o.place(tx, b) })
			if err == nil {
				o.committed.Add(1)
			} else if !errors.Is(err, errRollBack) {
				o.failures.add(err)
				backoff.Sleep(ctx, 50*time.Millisecond)
			}
		}
		return nil
	})
	o.stops = append(o.stops, stop)
}

// place inserts an order and its row. It rolls back every fifth order.
func (o *orders) place(tx outbox.Tx, b box) error {
	id := o.lastID.Add(1)
	if err := b.add(o.rig.ctx, tx, fmt.Sprint(id)); err != nil {
		return err
	}
	if _, err := tx.ExecContext(o.rig.ctx, fmt.Sprintf("INSERT INTO orders VALUES (%d)", id)); err != nil {
		return err
	}
	if id%5 == 0 {
		return errRollBack
	}
	return nil
}

// awaitMore waits until n further orders have committed and have left the outbox.
func (o *orders) awaitMore(n int) {
	o.rig.Helper()
	target := o.committed.Load() + int64(n)
	o.rig.await("more orders have committed", func() bool { return o.committed.Load() >= target })
	rows := o.rig.waiting()
	if len(rows) == 0 {
		return
	}
	newest := rows[len(rows)-1]
	o.rig.await("the orders are relayed", func() bool { return !slices.Contains(o.rig.waiting(), newest) })
}

// verify stops the writers, waits for the running relays, and compares the destination with the orders.
func (o *orders) verify(b box) {
	o.rig.Helper()
	for _, stop := range o.stops {
		stop()
	}
	o.rig.awaitWaiting(0)
	ids := o.rig.column("SELECT id FROM orders")
	require.GreaterOrEqual(o.rig, int64(len(ids)), o.committed.Load(), "commits are durable")
	o.rig.requireStored(b, ids...)
}
