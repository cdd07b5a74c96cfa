package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	longJobs              = 200
	shortestJob           = 100 * time.Millisecond
	longestJob            = 10 * time.Second
	longDeployStep        = 500 * time.Millisecond // between the stops of two workers
	longScheduleTolerance = 1.15
)

// longDurations returns the jobs of queuelong, the same for every run: each order of
// magnitude is as likely.
func longDurations() []time.Duration {
	r := rand.New(rand.NewPCG(1, 1))
	jobs := make([]time.Duration, longJobs)
	for i := range jobs {
		jobs[i] = time.Duration(float64(shortestJob) * math.Pow(float64(longestJob/shortestJob), r.Float64()))
	}
	return jobs
}

// idealSchedule returns how long jobs take if each starts, in order, the moment a worker is free.
func idealSchedule(jobs []time.Duration, workers int) time.Duration {
	free := make([]time.Duration, workers)
	for _, d := range jobs {
		free[slices.Index(free, slices.Min(free))] += d
	}
	return slices.Max(free)
}

// runQueueLong lets workers with one slot each work off long jobs. In the middle they are
// stopped one after the other, and each is replaced once it has finished its job. The
// window is the time to the end of the last job, whatever -duration says; an operation's
// latency is how long its job has waited.
func runQueueLong(ctx context.Context, e *env) (*Run, error) {
	ctx, stop := context.WithCancelCause(ctx)
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop(nil)
	jobs := longDurations()
	ideal := idealSchedule(jobs, e.workers)
	waits := make(chan time.Duration, 2*len(jobs))
	handler := func(ctx context.Context, j *queue.Job[time.Duration]) error {
		waited := time.Since(j.Enqueued)
		err := wait(ctx, j.Value)
		if err == nil {
			waits <- waited
		}
		return err
	}
	var q *queue.Queue[time.Duration]
	for i := range e.workers {
		own, err := queue.Open[time.Duration](ctx, e.clients[i%len(e.clients)], "queuelong")
		if err != nil {
			return nil, err
		}
		q = own
		workers.Go(func() {
			old, cancel := context.WithTimeout(ctx, warmUp+ideal/2+time.Duration(i)*longDeployStep)
			defer cancel()
			for _, life := range []context.Context{old, ctx} {
				if err := own.Run(life, handler, queue.WithConcurrency(1)); err != nil {
					stop(err)
				}
			}
		})
	}
	if err := wait(ctx, warmUp); err != nil {
		return nil, err
	}
	r, start := &Run{Load: loadAverage(), latency: &histogram{}}, time.Now()
	for _, d := range jobs {
		if _, err := q.Enqueue(ctx, d); err != nil {
			return nil, err
		}
	}
	for range jobs {
		select {
		case waited := <-waits:
			r.latency.add(waited)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	r.Window, r.Ops = time.Since(start), r.latency.count
	r.P50, r.P99 = r.latency.quantile(0.5), r.latency.quantile(0.99)
	r.Note = fmt.Sprintf("%.1f s, %.3f times the ideal schedule of %.1f s; the goal is %.2f",
		r.Window.Seconds(), r.Window.Seconds()/ideal.Seconds(), ideal.Seconds(), longScheduleTolerance)
	return r, nil
}
