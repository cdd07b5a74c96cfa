//go:build integration

package delivery

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

var errUnfinished = errors.New("the producer has given up")

// batchProgram is the code of a user of batches, in one process.
type batchProgram struct {
	*batchView
	random  *random
	handler *handler
	ledger  *batchLedger
	// needsChildren makes a job die if its batch takes no more jobs, so that a retry adds them.
	needsChildren bool
}

// start repeats Start while that can help. It returns only an error that Start must not have.
func (p batchProgram) start(ctx context.Context, planned *plan) error {
	for {
		err := p.set.Start(ctx, planned.id, planned.data(), func(b *batch.Batch) error { return p.fill(ctx, b, planned) })
		switch {
		case err == nil:
			p.ledger.update(planned.name, func(h *history) { h.started = true })
			return nil
		case errors.Is(err, batch.ErrExists): // it is sealed, canceled or abandoned
			return nil
		case errors.Is(err, batch.ErrClosed):
			p.ledger.update(planned.name, func(h *history) { h.refused = true })
			return nil
		case errors.Is(err, errUnfinished), ctx.Err() != nil:
			return nil
		case !client.IsTransient(err):
			return err
		}
		backoff.Sleep(ctx, time.Second)
	}
}

// fill adds some roots one by one, and then all of them, in another order each time.
func (p batchProgram) fill(ctx context.Context, b *batch.Batch, planned *plan) error {
	roots := slices.Clone(planned.roots)
	p.random.split().source.Shuffle(len(roots), func(i, j int) { roots[i], roots[j] = roots[j], roots[i] })
	for _, root := range roots[:min(3, len(roots))] {
		if err := p.add(ctx, b, root.Value, root.Opts...); err != nil {
			return err
		}
	}
	backoff.Sleep(ctx, pick(p.random, 0, 0, time.Second)) // all jobs so far may end
	for _, name := range taskQueues {
		items := slices.DeleteFunc(slices.Clone(roots), func(root batch.Item[task]) bool { return root.Value.Queue != name })
		if err := batch.AddAll(ctx, b, p.queues[name], items...); err != nil {
			return err
		}
		for _, item := range items {
			p.ledger.added(item.Value)
		}
	}
	if planned.unfinished {
		return errUnfinished
	}
	return nil
}

func (p batchProgram) add(ctx context.Context, b *batch.Batch, t task, opts ...queue.EnqueueOption) error {
	err := batch.Add(ctx, b, p.queues[t.Queue], t.Key, t, opts...)
	if err == nil {
		p.ledger.added(t)
	}
	return err
}

// run runs the set and the workers of both queues, until one of them returns.
func (p batchProgram) run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	opts := []queue.RunOption{
		queue.WithConcurrency(pick(p.random, 2, 4, 8)),
		queue.WithDrainTimeout(p.random.upTo(200 * time.Millisecond)),
	}
	ended := make(chan error, len(allQueues))
	for _, q := range p.queues {
		running.Go(func() { ended <- q.Run(ctx, p.handle, opts...) })
	}
	followUp := batch.FollowUp[string]{OnSuccess: p.followUp(true), OnFailure: p.followUp(false)}
	running.Go(func() { ended <- p.set.Run(ctx, followUp, opts...) })
	return <-ended
}

func (p batchProgram) handle(ctx context.Context, j *queue.Job[task]) error {
	t := j.Value
	p.ledger.added(t)
	if err := p.handler.work(ctx); err != nil {
		return err
	}
	for _, child := range t.children() {
		err := p.add(ctx, p.set.Of(j.RawJob), child)
		closed := errors.Is(err, batch.ErrClosed) || errors.Is(err, batch.ErrNotFound)
		if closed && p.needsChildren {
			return p.discard(j, err)
		}
		if closed {
			break // the check requires the children of a job that has succeeded in time
		}
		if err != nil {
			return err
		}
	}
	if t.Bad && !p.handler.repaired.Load() && !p.random.oneIn(3) {
		return p.discard(j, errBad)
	}
	j.Tx().Put(t.effectKey(), nil)
	return nil
}

func (p batchProgram) discard(j *queue.Job[task], cause error) error {
	p.ledger.update(j.Value.Batch, func(h *history) { h.discarded[j.Value.effectKey()] = j.ID })
	return queue.Discard(cause)
}

// followUp returns a handler that commits a report.
func (p batchProgram) followUp(onSuccess bool) queue.Handler[batch.Ended[string]] {
	return func(ctx context.Context, j *queue.Job[batch.Ended[string]]) error {
		name := planNameIn(j.Value.Data)
		var producing bool
		p.ledger.update(name, func(h *history) {
			h.followUps[j.ID] = true
			producing = h.producers > 0
		})
		if producing { // the batch must stay: once its ID is free, a producer would rightly start it again
			return queue.Snooze(maxLateness)
		}
		value, err := p.report(ctx, report{Job: j.ID, Value: j.Value, OnSuccess: onSuccess})
		if err != nil {
			return queue.Retry(err, time.Second)
		}
		j.Tx().Put(reportsOf(name)+string(j.ID), value)
		if err := p.handler.work(ctx); err != nil {
			return queue.Retry(err, time.Second)
		}
		return nil
	}
}

// report completes and encodes r.
func (p batchProgram) report(ctx context.Context, r report) ([]byte, error) {
	for failure, err := range p.set.Failures(ctx, r.Value.ID) {
		if err != nil {
			return nil, err
		}
		r.Failures = append(r.Failures, failure)
	}
	header, err := p.client.GetOne(ctx, setPrefix+"e/"+r.Value.ID)
	if err != nil {
		return nil, err
	}
	r.End = header.CreateRevision
	return json.Marshal(r)
}
