package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const latchkeyWorkers = 64

// latchkeySystem is a queue on one member with default settings.
type latchkeySystem struct {
	method   method
	cluster  *harness.Cluster
	producer *queue.Queue[job]
	worker   *queue.Queue[job]
	outbox   *outbox.Queue[job] // on the producer's client; nil unless the method is inTransaction
	opened   []io.Closer        // closed in reverse order
}

func openLatchkey(ctx context.Context, db *pools, s scenario) (system, error) {
	l := &latchkeySystem{method: s.method}
	if err := l.start(ctx, db); err != nil {
		return nil, errors.Join(err, l.close())
	}
	return l, nil
}

func (l *latchkeySystem) start(ctx context.Context, db *pools) error {
	cluster, err := harness.Start(ctx, harness.Config{Kind: harness.Latchkey, Members: 1})
	if err != nil {
		return err
	}
	l.cluster = cluster
	relayDB := stdlib.OpenDBFromPool(db.consumer)
	l.opened = append(l.opened, cluster, relayDB)
	l.producer, err = l.openQueue(ctx, cluster)
	if err != nil {
		return err
	}
	l.worker, err = l.openQueue(ctx, cluster)
	if err != nil {
		return err
	}
	if l.method != inTransaction {
		return nil
	}
	if _, err := db.producers.Exec(ctx, outbox.Schema); err != nil {
		return err
	}
	l.outbox, err = outbox.OpenQueue(ctx, relayDB, l.producer)
	return err
}

// openQueue opens the queue on a new client.
func (l *latchkeySystem) openQueue(ctx context.Context, cluster *harness.Cluster) (*queue.Queue[job], error) {
	c, err := client.New(client.Config{Endpoints: cluster.Endpoints()})
	if err != nil {
		return nil, err
	}
	l.opened = append(l.opened, c)
	return queue.Open[job](ctx, c, "bench")
}

func (l *latchkeySystem) enqueue(ctx context.Context, jobs []job) error {
	switch l.method {
	case inBatches:
		return l.enqueueBatch(ctx, jobs)
	case inBulk:
		return l.enqueuePacked(ctx, jobs)
	default:
		_, err := l.producer.Enqueue(ctx, jobs[0])
		return err
	}
}

func (l *latchkeySystem) enqueueBatch(ctx context.Context, jobs []job) error {
	items := make([]queue.Item[job], len(jobs))
	for i, j := range jobs {
		items[i].Value = j
	}
	_, err := l.producer.EnqueueBatch(ctx, items...)
	return err
}

func (l *latchkeySystem) enqueuePacked(ctx context.Context, jobs []job) error {
	packer, err := l.producer.Producer()
	if err != nil {
		return err
	}
	for _, j := range jobs {
		if _, err := packer.Send(ctx, j); err != nil {
			return errors.Join(err, packer.Close(ctx))
		}
	}
	return packer.Close(ctx)
}

func (l *latchkeySystem) enqueueTx(ctx context.Context, tx pgx.Tx, j job) error {
	return l.outbox.Enqueue(ctx, outbox.Pgx(tx), j)
}

func (l *latchkeySystem) work(ctx context.Context, handle func(job)) error {
	group, ctx := errgroup.WithContext(ctx)
	if l.outbox != nil {
		group.Go(func() error { return l.outbox.Run(ctx) })
	}
	handler := func(_ context.Context, j *queue.Job[job]) error {
		handle(j.Value)
		return nil
	}
	group.Go(func() error { return l.worker.Run(ctx, handler, queue.WithConcurrency(latchkeyWorkers)) })
	return group.Wait()
}

func (l *latchkeySystem) unfinished(ctx context.Context) (int, error) {
	if l.outbox != nil {
		rows, err := l.outbox.Stats(ctx)
		left := int(rows.Waiting + rows.Refused)
		if err != nil || left > 0 {
			return left, err
		}
	}
	jobs, err := l.producer.Stats(ctx)
	if err != nil {
		return 0, err
	}
	return jobs.Ready + jobs.Delayed + jobs.Running + jobs.Dead, nil
}

func (l *latchkeySystem) memberCPU() (time.Duration, error) {
	total, _, err := l.cluster.Usage()
	return total.CPU, err
}

func (l *latchkeySystem) close() error {
	var errs []error
	for _, c := range slices.Backward(l.opened) {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}
