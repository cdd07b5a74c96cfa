package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	keyedWorkerClients = 4
	keyedConcurrency   = 16
	// drainDeadline is longer than a fence or a cancel signal lasts.
	drainDeadline = 45 * time.Second
	drainPoll     = 20 * time.Millisecond
)

// keyedWorkers run empty handlers, and record which jobs have run.
type keyedWorkers struct {
	queues []*keyedQueue

	mu        sync.Mutex   // protects what follows
	ordinary  map[int]bool // by number
	lastRun   []int        // the version, for each key
	keyedRuns int
}

func (e *env) openKeyedWorkers(ctx context.Context, keys int) (*keyedWorkers, error) {
	queues, err := e.openKeyed(ctx, keyedWorkerClients)
	if err != nil {
		return nil, err
	}
	return &keyedWorkers{queues: queues, ordinary: make(map[int]bool), lastRun: make([]int, keys)}, nil
}

// run works until ctx ends.
func (w *keyedWorkers) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, q := range w.queues {
		group.Go(func() error { return q.Run(ctx, w.handle, queue.WithConcurrency(keyedConcurrency)) })
	}
	return group.Wait()
}

func (w *keyedWorkers) handle(_ context.Context, j *queue.Job[keyedJob]) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if j.Value.version == noVersion {
		w.ordinary[j.Value.number] = true
		return nil
	}
	w.lastRun[j.Value.number] = j.Value.version
	w.keyedRuns++
	return nil
}

// counts returns how many different ordinary jobs have run, and the runs of jobs that have a key.
func (w *keyedWorkers) counts() (ordinary, keyed int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.ordinary), w.keyedRuns
}

// awaitDrained waits until so many ordinary jobs have run, and the queue has no ready or running job.
func (w *keyedWorkers) awaitDrained(ctx context.Context, jobs int) error {
	deadline := time.Now().Add(drainDeadline)
	for wait(ctx, drainPoll) == nil {
		done, _ := w.counts()
		late := time.Now().After(deadline)
		if done < jobs && !late {
			continue
		}
		stats, err := w.queues[0].Stats(ctx)
		if err != nil {
			return err
		}
		left := stats.Ready + stats.Running
		if done == jobs && left == 0 {
			return nil
		}
		if late {
			return fmt.Errorf("the queue did not drain in %v: %d of %d jobs have run, and %d are ready or running", drainDeadline, done, jobs, left)
		}
	}
	return context.Cause(ctx)
}

// enqueueOrdinary adds n jobs without a key in one call. Their numbers begin with first.
func enqueueOrdinary(ctx context.Context, q *keyedQueue, first, n int) error {
	items := make([]queue.Item[keyedJob], n)
	for i := range items {
		items[i].Value.number = first + i
	}
	_, err := q.EnqueueBatch(ctx, items...)
	return err
}
