package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// collectMin is the least time for which Receive waits for more jobs after the first. It lets the ready jobs arrive.
const collectMin = 20 * time.Millisecond

// WithCollectTime makes [Queue.Receive] wait for up to d after its first job, unless it has all its jobs sooner. The default
// and least time is 20 ms. Run and Jobs return [ErrOption].
//
// A job counts as running while it is collected. So Receive waits for at most half of any collected job's timeout, and half
// of the time until its context's deadline.
func WithCollectTime(d time.Duration) RunOption { return func(o *runOptions) { o.collect = d } }

// Receive returns up to n jobs, in the order in which Jobs would yield them. It waits for the first, and then for more until
// [WithCollectTime] has passed. It leaves out a job that is canceled or lost meanwhile. It is a wait.
//
// The caller must call the returned function, when all work on the jobs has stopped. That call returns unfinished jobs
// to the queue at once, and the end of ctx does after the stop time. So a ctx that limits the wait needs [WithDrainTimeout],
// which keeps them valid for that much longer. After a lost session they wait for that call for up to a TTL.
//
// Receive prefetches nothing and owns a shard only while it claims. It reads every unowned shard, so Jobs is cheaper in
// a loop.
func (q *Queue[T]) Receive(ctx context.Context, n int, opts ...RunOption) ([]*Delivery[T], func(), error) {
	o, err := applyRunOptions(slices.Concat([]RunOption{WithDrainTimeout(0)}, opts, []RunOption{WithConcurrency(n)}))
	if err != nil {
		return nil, nil, fmt.Errorf("receive from queue %q: %w", q.name, err)
	}
	wait := q.store.Client.BeginWait(ctx)
	rate, release := q.holdPace(o.rate)
	defer release()
	if n, err = rate.take(ctx, n); err != nil {
		return nil, nil, wait.End(err)
	}
	got, done, err := q.receive(ctx, wait, n, o)
	rate.settle(n, len(got))
	return got, done, wait.End(err)
}

func (q *Queue[T]) receive(ctx context.Context, wait client.Wait, n int, o runOptions) ([]*Delivery[T], func(), error) {
	enough := make(chan struct{})
	defer close(enough)
	p := q.pull(ctx, o, enough)
	c := &collector[T]{puller: p, collect: o.collect, timeout: q.opts.timeout, jobEnded: wakeup.New()}
	if c.gather(n) {
		return slices.Clone(c.jobs), c.close, nil
	}
	for _, d := range c.jobs {
		d.attempt.Begun.Store(false)
	}
	// Without the cluster, the worker would need a whole RequestTimeout to leave.
	ended := wait.End(retry.Why(ctx))
	if errors.Is(ended, client.ErrUnavailable) && p.client.Go(func(context.Context) { c.close() }) == nil {
		return nil, nil, ended
	}
	c.close()
	return nil, nil, p.err
}

// collector gathers the deliveries of one Receive.
type collector[T any] struct {
	puller   *puller[T]
	collect  time.Duration
	timeout  time.Duration // of jobs that do not have their own; 0 for none
	jobEnded wakeup.Signal // notified when the context of a delivery ends

	jobs  []*Delivery[T]
	until time.Time // when jobs are returned; it has no meaning while there are none
}

// gather waits until it has n jobs, or has collected some for long enough. It returns false if the puller ends first.
func (c *collector[T]) gather(n int) bool {
	c.puller.worker.Want(n)
	for c.puller.ctx.Err() == nil {
		c.dropEnded()
		var collected <-chan time.Time
		if len(c.jobs) > 0 {
			if len(c.jobs) == n || !time.Now().Before(c.until) {
				return true
			}
			collected = time.After(time.Until(c.until))
		}
		select {
		case d := <-c.puller.out:
			c.add(d)
		case <-collected:
		case <-c.jobEnded:
		case <-c.puller.ctx.Done():
		}
	}
	return false
}

func (c *collector[T]) add(d *Delivery[T]) {
	until := time.Now().Add(c.longestWait(d))
	if len(c.jobs) == 0 || until.Before(c.until) {
		c.until = until
	}
	c.jobs = insertInOrder(c.jobs, d)
	context.AfterFunc(d.ctx, c.jobEnded.Notify)
}

// longestWait returns for how long a job that arrives now may wait for others.
func (c *collector[T]) longestWait(d *Delivery[T]) time.Duration {
	wait := forever.Cap(c.collect)
	own := time.Duration(d.attempt.Item.Timeout) * time.Millisecond
	if timeout := cmp.Or(own, c.timeout); timeout > 0 {
		wait = min(wait, timeout/2)
	}
	if deadline, ok := c.puller.ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	return max(wait, collectMin)
}

// dropEnded gives up the jobs whose contexts have ended, and asks for others in their place.
func (c *collector[T]) dropEnded() {
	c.jobs = slices.DeleteFunc(c.jobs, func(d *Delivery[T]) bool {
		if d.ctx.Err() == nil {
			return false
		}
		d.attempt.Begun.Store(false)
		d.release()
		d.giveUp()
		c.puller.worker.Want(1)
		return true
	})
}

// close returns the unfinished jobs to the queue, and waits for the worker.
func (c *collector[T]) close() {
	for _, d := range c.jobs {
		c.puller.awaitFinish(d)
		d.giveUp()
	}
	c.puller.close()
}

// insertInOrder adds a delivery to those of a Receive. Their goroutines pass them on in any order.
func insertInOrder[T any](got []*Delivery[T], d *Delivery[T]) []*Delivery[T] {
	i, _ := slices.BinarySearchFunc(got, d, func(a, b *Delivery[T]) int { return cmp.Compare(a.attempt.Number, b.attempt.Number) })
	if i > 0 {
		d.previous.Store(got[i-1])
	}
	if i < len(got) {
		got[i].previous.Store(d)
	}
	return slices.Insert(got, i, d)
}
