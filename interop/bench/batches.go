package main

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	batchConcurrency = 64
	plainCallers     = 16
	plainPerCall     = 90 // the limit of EnqueueBatch
	batchIdleTime    = 3 * time.Second
)

// The clients of a batchRun.
const (
	producerClient = iota
	workerClient
	sweeperClient
	batchClients
)

// batchRun compares one batch of empty jobs with as many plain, unpacked ones.
type batchRun struct {
	*scaleRun
	jobs      int
	set       *batch.Set[int]
	followUps chan time.Time
	peakHeap  uint64
}

func measureBatch(jobs int) func(context.Context, *scaleRun) error {
	return func(ctx context.Context, s *scaleRun) (err error) {
		for range batchClients {
			if err := s.open(true); err != nil {
				return err
			}
		}
		r := &batchRun{scaleRun: s, jobs: s.number(jobs), followUps: make(chan time.Time, 1)}
		r.set, err = batch.Open[int](ctx, s.client(producerClient), "bench")
		if err != nil {
			return err
		}
		return beside(ctx, r.sweep, r.compare)
	}
}

// beside runs background for as long as f runs, and returns the first error of either.
func beside(ctx context.Context, background, f func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return background(ctx) })
	group.Go(func() error {
		defer stop()
		return f(ctx)
	})
	return group.Wait()
}

func (r *batchRun) sweep(ctx context.Context) error {
	set, err := batch.Open[int](ctx, r.client(sweeperClient), "bench")
	if err != nil {
		return err
	}
	followUp := func(context.Context, *queue.Job[batch.Ended[int]]) error {
		r.followUps <- time.Now()
		return nil
	}
	return set.Run(ctx, batch.FollowUp[int]{OnSuccess: followUp, OnFailure: followUp})
}

// compare runs the batch first, so that the members' peak memory is that of the batch.
func (r *batchRun) compare(ctx context.Context) error {
	var took time.Duration
	err := beside(ctx, r.sampleHeap, func(ctx context.Context) error {
		began, last, err := r.work(ctx, "batch", r.start)
		if err != nil {
			return err
		}
		followed, err := r.awaitFollowUp(ctx, "batch")
		took = followed.Sub(began)
		r.note("batch, until its follow-up", "s", took.Seconds())
		r.note("  after its last job", "s", followed.Sub(last).Seconds())
		return err
	})
	if err != nil {
		return err
	}
	_, _, peak, err := r.resident()
	if err != nil {
		return err
	}
	r.note("  a member's peak growth", "MB", float64(peak-r.idle)/(1<<20))
	r.note("  the clients' peak heap", "MB", float64(r.peakHeap)/(1<<20))
	if err := r.comparePlain(ctx, "Enqueue", r.enqueueEach, took); err != nil {
		return err
	}
	if err := r.comparePlain(ctx, "EnqueueBatch", r.enqueueBatches, took); err != nil {
		return err
	}
	return r.measureBacklog(ctx)
}

// sampleHeap samples the heap of this process until ctx ends.
func (r *batchRun) sampleHeap(ctx context.Context) error {
	runtime.GC()
	var peak uint64
	for wait(ctx, 100*time.Millisecond) == nil {
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		peak = max(peak, stats.HeapAlloc)
	}
	r.peakHeap = peak
	return nil
}

func (r *batchRun) comparePlain(ctx context.Context, name string, fill queueFiller, batchTook time.Duration) error {
	began, last, err := r.work(ctx, name, fill)
	if err != nil {
		return err
	}
	r.note("plain jobs by "+name, "s", last.Sub(began).Seconds())
	r.note("  batch / "+name, "x", batchTook.Seconds()/last.Sub(began).Seconds())
	return nil
}

// measureBacklog starts the worker only after the batch has been idle, so the sweeps fall behind the most.
func (r *batchRun) measureBacklog(ctx context.Context) error {
	q, err := queue.Open[int](ctx, r.client(producerClient), "backlog")
	if err != nil {
		return err
	}
	if err := r.start(ctx, q); err != nil {
		return err
	}
	sealed := r.client(producerClient).Seen()
	if err := wait(ctx, batchIdleTime); err != nil {
		return err
	}
	now, err := r.client(producerClient).Get(ctx, "revision")
	if err != nil {
		return err
	}
	r.note("idle batch", "writes", float64(now.Revision-sealed))
	_, last, err := r.work(ctx, q.Name(), func(context.Context, *queue.Queue[int]) error { return nil })
	if err != nil {
		return err
	}
	followed, err := r.awaitFollowUp(ctx, q.Name())
	r.note("  then from last job to follow-up", "s", followed.Sub(last).Seconds())
	return err
}

// queueFiller enqueues the jobs of a run.
type queueFiller func(context.Context, *queue.Queue[int]) error

// work fills a queue while one worker empties it. It returns when that began, and when the last handler was called.
func (r *batchRun) work(ctx context.Context, name string, fill queueFiller) (began, last time.Time, _ error) {
	producer, err := queue.Open[int](ctx, r.client(producerClient), name)
	if err != nil {
		return began, last, err
	}
	worker, err := queue.Open[int](ctx, r.client(workerClient), name)
	if err != nil {
		return began, last, err
	}
	var calls atomic.Int64
	done := make(chan time.Time, 1)
	handle := func(context.Context, *queue.Job[int]) error {
		if calls.Add(1) == int64(r.jobs) {
			done <- time.Now()
		}
		return nil
	}
	run := func(ctx context.Context) error {
		return worker.Run(ctx, handle, queue.WithConcurrency(batchConcurrency))
	}
	began = time.Now()
	err = beside(ctx, run, func(ctx context.Context) error {
		err := fill(ctx, producer)
		if err == nil {
			last, err = receiveTime(ctx, done)
		}
		return err
	})
	return began, last, err
}

func receiveTime(ctx context.Context, times <-chan time.Time) (time.Time, error) {
	select {
	case t := <-times:
		return t, nil
	case <-ctx.Done():
		return time.Time{}, context.Cause(ctx)
	}
}

// awaitFollowUp returns when the follow-up has started, and checks the batch's counts.
func (r *batchRun) awaitFollowUp(ctx context.Context, id string) (time.Time, error) {
	at, err := receiveTime(ctx, r.followUps)
	if err != nil {
		return at, err
	}
	status, err := r.set.Wait(ctx, id)
	if err == nil && status.Succeeded != r.jobs {
		err = fmt.Errorf("batch %q counts %d of %d jobs", id, status.Succeeded, r.jobs)
	}
	return at, err
}

// start starts a batch whose ID is the name of the queue.
func (r *batchRun) start(ctx context.Context, q *queue.Queue[int]) error {
	items := make([]batch.Item[int], r.jobs)
	for i := range items {
		items[i].Key = strconv.Itoa(i)
	}
	return r.set.Start(ctx, q.Name(), 0, func(b *batch.Batch) error { return batch.AddAll(ctx, b, q, items...) })
}

func (r *batchRun) enqueueEach(ctx context.Context, q *queue.Queue[int]) error {
	var callers errgroup.Group
	callers.SetLimit(plainCallers)
	for range r.jobs {
		callers.Go(func() error {
			_, err := q.Enqueue(ctx, 0)
			return err
		})
	}
	return callers.Wait()
}

func (r *batchRun) enqueueBatches(ctx context.Context, q *queue.Queue[int]) error {
	for items := range slices.Chunk(make([]queue.Item[int], r.jobs), plainPerCall) {
		if _, err := q.EnqueueBatch(ctx, items...); err != nil {
			return err
		}
	}
	return nil
}
