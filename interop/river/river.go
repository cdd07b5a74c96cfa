package main

import (
	"context"
	"log/slog"
	"os"
	"runtime/debug"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

// The settings of "river bench". By default, River fetches at most every 100 ms.
const (
	fetchCooldown     = 2 * time.Millisecond
	fetchPollInterval = 20 * time.Millisecond
	riverWorkers      = 2_000
)

// riverSystem is River with its pgx driver.
type riverSystem struct {
	method   method
	db       *pools
	producer *river.Client[pgx.Tx]
}

// riverConfig is also the producer's, since FetchCooldown limits how often an insert notifies the workers.
func riverConfig() *river.Config {
	return &river.Config{
		FetchCooldown:     fetchCooldown,
		FetchPollInterval: fetchPollInterval,
		Logger:            slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
}

func openRiver(ctx context.Context, db *pools, s scenario) (system, error) {
	driver := riverpgxv5.New(db.producers)
	config := riverConfig()
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: config.Logger})
	if err != nil {
		return nil, err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return nil, err
	}
	producer, err := river.NewClient(driver, config)
	if err != nil {
		return nil, err
	}
	return &riverSystem{method: s.method, db: db, producer: producer}, nil
}

func (r *riverSystem) enqueue(ctx context.Context, jobs []job) error {
	if r.method == singly {
		_, err := r.producer.Insert(ctx, jobs[0], nil)
		return err
	}
	params := make([]river.InsertManyParams, len(jobs))
	for i, j := range jobs {
		params[i].Args = j
	}
	_, err := r.producer.InsertManyFast(ctx, params)
	return err
}

func (r *riverSystem) enqueueTx(ctx context.Context, tx pgx.Tx, j job) error {
	_, err := r.producer.InsertTx(ctx, tx, j, nil)
	return err
}

func (r *riverSystem) work(ctx context.Context, handle func(job)) error {
	config := riverConfig()
	config.Queues = map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: riverWorkers}}
	config.Workers = river.NewWorkers()
	river.AddWorker(config.Workers, river.WorkFunc(func(_ context.Context, j *river.Job[job]) error {
		handle(j.Args)
		return nil
	}))
	worker, err := river.NewClient(riverpgxv5.New(r.db.consumer), config)
	if err != nil {
		return err
	}
	// The end of Start's context would be a hard stop.
	lasting := context.WithoutCancel(ctx)
	if err := worker.Start(lasting); err != nil {
		return err
	}
	<-ctx.Done()
	return worker.Stop(lasting)
}

func (r *riverSystem) unfinished(ctx context.Context) (int, error) {
	var n int
	err := r.db.producers.QueryRow(ctx, "SELECT count(*) FROM river_job WHERE state <> 'completed'").Scan(&n)
	return n, err
}

func (*riverSystem) memberCPU() (time.Duration, error) { return 0, nil }

func (*riverSystem) close() error { return nil }

func riverVersion() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if module.Path == "github.com/riverqueue/river" {
				return module.Version
			}
		}
	}
	return "of an unknown version"
}
