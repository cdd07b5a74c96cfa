package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/interop/internal/tally"
)

const (
	trialTimeout = 10 * time.Minute
	pollInterval = 50 * time.Millisecond
)

// trial is one run of a scenario on one side.
type trial struct {
	scenario    scenario
	system      system
	db          *pools
	postgresPID int
	began       time.Time // of the measured part
	cpuBefore   cpuTimes
	tally       atomic.Pointer[tally.Tally] // of the warm-up, then of the measured jobs
}

func (t *trial) measure(ctx context.Context, jobs int) (result, error) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	run := t.runFlow
	if t.scenario.backlog {
		run = t.runBacklog
	}
	if err := run(ctx, jobs); err != nil {
		return result{}, err
	}
	cpu, err := t.readCPU()
	if err != nil {
		return result{}, err
	}
	handled, err := t.tally.Load().Result()
	if err != nil {
		return result{}, err
	}
	rate := float64(jobs) / handled.Last.Sub(t.began).Seconds()
	return result{rate: rate, p50: handled.P50, p99: handled.P99, cpu: cpu.perJob(t.cpuBefore, jobs)}, nil
}

// begin starts the measured part.
func (t *trial) begin() (err error) {
	t.cpuBefore, err = t.readCPU()
	t.began = time.Now()
	return err
}

// runFlow enqueues beside the worker, after a warm-up.
func (t *trial) runFlow(ctx context.Context, jobs int) error {
	return t.withWorker(ctx, func(ctx context.Context) error {
		if err := t.produce(ctx, max(1, jobs/10)); err != nil {
			return err
		}
		if err := t.awaitFinished(ctx); err != nil {
			return err
		}
		if err := t.begin(); err != nil {
			return err
		}
		if err := t.produce(ctx, jobs); err != nil {
			return err
		}
		return t.awaitFinished(ctx)
	})
}

// runBacklog enqueues first, and measures only the worker.
func (t *trial) runBacklog(ctx context.Context, jobs int) error {
	if err := t.produce(ctx, jobs); err != nil {
		return err
	}
	if err := t.begin(); err != nil {
		return err
	}
	return t.withWorker(ctx, t.awaitFinished)
}

// withWorker runs the worker for as long as f runs.
func (t *trial) withWorker(ctx context.Context, f func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		return t.system.work(ctx, func(j job) { t.tally.Load().Handled(j.Number) })
	})
	group.Go(func() error {
		defer stop()
		return f(ctx)
	})
	return group.Wait()
}

// produce starts a new tally and enqueues its n jobs. Their latency includes the wait for a free caller.
func (t *trial) produce(ctx context.Context, n int) error {
	sent := tally.New(n)
	t.tally.Store(sent)
	jobs := make([]job, n)
	for i := range jobs {
		jobs[i].Number = i
	}
	callers, running := errgroup.WithContext(ctx)
	callers.SetLimit(t.scenario.callers)
	due := time.Now()
	for call := range slices.Chunk(jobs, t.scenario.perCall) {
		if running.Err() != nil {
			break
		}
		if t.scenario.perSecond > 0 {
			due = due.Add(time.Second / time.Duration(t.scenario.perSecond))
			time.Sleep(time.Until(due))
		}
		now := time.Now()
		for _, j := range call {
			sent.Sent(j.Number, now)
		}
		callers.Go(func() error { return t.enqueue(running, call) })
	}
	if err := callers.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

func (t *trial) enqueue(ctx context.Context, jobs []job) error {
	if t.scenario.method != inTransaction {
		return t.system.enqueue(ctx, jobs)
	}
	return pgx.BeginFunc(ctx, t.db.producers, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, insertOrder, jobs[0].Number); err != nil {
			return err
		}
		return t.system.enqueueTx(ctx, tx, jobs[0])
	})
}

// awaitFinished waits until every job has been handled, and the store has recorded that.
func (t *trial) awaitFinished(ctx context.Context) error {
	if err := t.tally.Load().Wait(ctx); err != nil {
		return err
	}
	for {
		left, err := t.system.unfinished(ctx)
		if err != nil || left == 0 {
			return err
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return fmt.Errorf("%d handled jobs not finished: %w", left, context.Cause(ctx))
		}
	}
}
