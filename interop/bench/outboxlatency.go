package main

import (
	"context"
	"database/sql"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/interop/internal/tally"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// commitLoad is transactions of one row each. A relay polls less often when it is idle, so the pause between them matters.
type commitLoad struct {
	name   string
	relay  int           // the relay's client
	pause  time.Duration // the mean before each commit to a queue
	queues int           // several yield enough samples despite long pauses
}

var commitLoads = []commitLoad{
	{"writer's relay, busy", writerClient, 10 * time.Millisecond, 1},
	{"writer's relay, idle", writerClient, time.Second, 16},
	{"other relay, busy", otherClient, 10 * time.Millisecond, 1},
	{"other relay, idle", otherClient, time.Second, 16},
}

// commitRun measures one load, from the call of Commit to the start of the handler.
type commitRun struct {
	*outboxRun
	load     commitLoad
	perQueue int
	jobs     *tally.Tally
}

func measureCommitLatency(ctx context.Context, r *outboxRun) error {
	for _, load := range commitLoads {
		perQueue := max(1, int(r.duration/load.pause))
		run := &commitRun{outboxRun: r, load: load, perQueue: perQueue, jobs: tally.New(perQueue * load.queues)}
		err := inParallel(ctx, load.queues, load.queues, func(ctx context.Context, _, i int) error { return run.serve(ctx, i) })
		if err != nil {
			return fmt.Errorf("%s: %w", load.name, err)
		}
		result, err := run.jobs.Result()
		if err != nil {
			return fmt.Errorf("%s: %w", load.name, err)
		}
		r.note(load.name+": p50", "ms", result.P50.Seconds()*1e3)
		r.note(load.name+": p99", "ms", result.P99.Seconds()*1e3)
	}
	return nil
}

// serve runs the writer, the relay and the worker of one queue, until the jobs of all queues are handled.
func (r *commitRun) serve(ctx context.Context, index int) error {
	name := fmt.Sprintf("%s %d", r.load.name, index)
	relay, err := r.openOutbox(ctx, r.load.relay, name)
	if err != nil {
		return err
	}
	worker, err := r.openQueue(ctx, handlerClient, name)
	if err != nil {
		return err
	}
	work := func(ctx context.Context) error { return worker.Run(ctx, r.handle) }
	deliver := func(ctx context.Context) error { return beside(ctx, relay.Run, work) }
	return beside(ctx, deliver, func(ctx context.Context) error {
		if err := r.write(ctx, name, index*r.perQueue); err != nil {
			return err
		}
		return r.jobs.Wait(ctx)
	})
}

func (r *commitRun) handle(_ context.Context, j *queue.Job[[]byte]) error {
	r.jobs.Handled(int(binary.BigEndian.Uint64(j.Value)))
	return nil
}

// write commits one queue's jobs. The pauses are random, so that commits do not fall into step with the relay's polls.
func (r *commitRun) write(ctx context.Context, name string, first int) error {
	box, err := r.openOutbox(ctx, writerClient, name)
	if err != nil {
		return err
	}
	if err := wait(ctx, warmUp-r.load.pause); err != nil {
		return err
	}
	for number := first; number < first+r.perQueue; number++ {
		if err := wait(ctx, r.load.pause/2+rand.N(r.load.pause)); err != nil {
			return err
		}
		value := []byte(payload)
		binary.BigEndian.PutUint64(value, uint64(number))
		err := r.transact(ctx, func(tx *sql.Tx) error {
			err := box.Enqueue(ctx, tx, value)
			r.jobs.Sent(number, time.Now())
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
