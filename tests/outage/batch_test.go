package outage

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The rows of batches have a batch and a queue for each token, which is the ID of the one and the name of the other.

// tokenBatch is the batch of a token. Its queue holds one job.
type tokenBatch struct {
	token   string
	set     *batch.Set[string]
	jobs    *queue.Queue[string]
	wasFull *atomic.Bool // the queue has returned ErrFull
}

func openBatch(ctx context.Context, c *client.Client, token string) (tokenBatch, error) {
	return repeat(ctx, func() (tokenBatch, error) {
		set, err := batch.Open[string](ctx, c, name)
		if err != nil {
			return tokenBatch{}, err
		}
		b := tokenBatch{token: token, set: set, wasFull: new(atomic.Bool)}
		b.jobs, err = queue.Open[string](ctx, c, token, queue.WithShards(1), queue.WithMaxLength(1), queue.WithEnqueueMiddleware(b.noteFull))
		return b, err
	})
}

func (b tokenBatch) noteFull(next queue.EnqueueFunc) queue.EnqueueFunc {
	return func(ctx context.Context, jobs []*queue.Outgoing) error {
		err := next(ctx, jobs)
		if errors.Is(err, queue.ErrFull) {
			b.wasFull.Store(true)
		}
		return err
	}
}

// start starts the batch with one job.
func (b tokenBatch) start(ctx context.Context) error {
	for {
		err := b.set.Start(ctx, b.token, b.token, func(open *batch.Batch) error { return batch.Add(ctx, open, b.jobs, "job", "") })
		if errors.Is(err, batch.ErrExists) { // an earlier call has sealed it
			return nil
		}
		if !isRepeatable(err) || ctx.Err() != nil {
			return err
		}
		linger(ctx)
	}
}

// isRepeatable includes a timeout, because a failed transaction holds its room in a queue for longer than requestTimeout.
func isRepeatable(err error) bool {
	return client.IsTransient(err) || errors.Is(err, context.DeadlineExceeded)
}

// removeJob ends the job in the token's queue.
func removeJob(ctx context.Context, c *client.Client, token string, _ func(string)) error {
	b, err := openBatch(ctx, c, token)
	if err != nil {
		return err
	}
	return errorOf(b.jobs.Purge(ctx, queue.Filter{}))
}

func completeBatch(ctx context.Context, c *client.Client, token string, report func(string)) error {
	b, err := openBatch(ctx, c, token)
	if err != nil {
		return err
	}
	return errors.Join(b.start(ctx), removeJob(ctx, c, token, report))
}

func runBatches(ctx context.Context, c *client.Client, report func(string)) error {
	followUp := func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
		report(j.Value.Data)
		return nil
	}
	return setUp(ctx, func() (*batch.Set[string], error) { return batch.Open[string](ctx, c, name) }, func(set *batch.Set[string]) error {
		return set.Run(ctx, batch.FollowUp[string]{OnSuccess: followUp, OnFailure: followUp})
	})
}

// forEachToken makes a row of a call that ends with one result. It starts the calls of all tokens at once, so that of
// the last one lasts through the outage.
func forEachToken(wait func(context.Context, tokenBatch) error) func(context.Context, *client.Client, func(string)) error {
	return func(ctx context.Context, c *client.Client, report func(string)) error {
		var running sync.WaitGroup
		defer running.Wait()
		ctx, fail := context.WithCancelCause(ctx)
		defer fail(nil)
		for _, token := range []string{"after", "during", "before"} {
			b, err := openBatch(ctx, c, token)
			if err != nil {
				return err
			}
			running.Go(func() {
				if err := wait(ctx, b); err != nil {
					fail(fmt.Errorf("batch %q: %w", token, err))
					return
				}
				report(token)
			})
		}
		<-ctx.Done()
		return context.Cause(ctx)
	}
}

func awaitBatch(ctx context.Context, b tokenBatch) error { return b.await(ctx, b.set.Wait) }

func awaitFollowUps(ctx context.Context, c *client.Client, report func(string)) error {
	ctx, stop := context.WithCancel(ctx)
	ran := make(chan error, 1)
	go func() { ran <- runBatches(ctx, c, func(string) {}) }()
	await := func(ctx context.Context, b tokenBatch) error { return b.await(ctx, b.set.WaitFollowUp) }
	err := forEachToken(await)(ctx, c, report)
	stop()
	return errors.Join(err, <-ran)
}

// await calls wait again only if the batch has gone with its cluster.
func (b tokenBatch) await(ctx context.Context, wait func(context.Context, string) (batch.Status, error)) error {
	if err := b.start(ctx); err != nil {
		return err
	}
	status, err := wait(ctx, b.token)
	switch {
	case errors.Is(err, batch.ErrFailed) && status.Failed == 1:
		return nil
	case errors.Is(err, batch.ErrNotFound) && errorOf(b.set.Status(ctx, b.token)) != nil:
		return b.await(ctx, wait)
	}
	return errors.Join(fmt.Errorf("unexpected status %+v", status), err)
}

// addToFullQueue adds two jobs, of which the second waits for room. That wait may fail only on a full store or in
// another cluster. The steps before and after it are requests, which can time out.
func addToFullQueue(ctx context.Context, b tokenBatch) error {
	waitFailed := false
	err := b.set.Start(ctx, b.token, "", func(open *batch.Batch) error {
		for _, key := range []string{"first", "second"} {
			b.wasFull.Store(false)
			if err := batch.Add(ctx, open, b.jobs, key, ""); err != nil {
				waitFailed = b.wasFull.Load()
				return err
			}
		}
		return nil
	})
	if errors.Is(err, batch.ErrExists) { // an earlier call has sealed it
		return nil
	}
	refused := errors.Is(err, client.ErrClusterChanged) || errors.Is(err, client.ErrNoSpace)
	requestFailed := !waitFailed && isRepeatable(err)
	if (refused || requestFailed) && ctx.Err() == nil {
		linger(ctx)
		return addToFullQueue(ctx, b)
	}
	return err
}
