package pubsub

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// Batch is a sequence of messages from one partition that a group member handles together. Only the loop that received
// it may use it.
type Batch[T any] struct {
	Messages  []*Msg[T]
	Partition int

	attempt *attempt // nil in a batch that a test has made
	ctx     context.Context
	err     error
	done    bool
	end     chan error // capacity 1: how the loop has ended it
}

// Batches is like Run, but yields batches. A batch has up to max messages of one partition, never more than 256, and is
// yielded at the latest when its first message has waited for wait. It counts as handled when the loop asks for the
// next one, or when its Tx commits. If the loop breaks, its last batch is delivered again unless Done was called.
//
// After [Batch.Fail] the batch's messages are retried one at a time, with Run's backoff and attempts, so only those
// that fail alone become dead letters. A message that does not decode, or is suspected of crashing a member, is also
// handled alone.
//
// The loop ends with ctx's error or one of Run's. It then stores its progress and releases its partitions.
func (g *Group[T]) Batches(ctx context.Context, max int, wait time.Duration, opts ...RunOption) iter.Seq2[*Batch[T], error] {
	return func(yield func(*Batch[T], error) bool) {
		conf := newRunConfig(opts)
		if len(conf.middleware) > 0 {
			yield(nil, errBatchMiddleware)
			return
		}
		conf.batchMax, conf.batchWait = min(max, workerWindow), wait
		if max < 1 {
			conf.batchMax = 1
		}
		out := make(chan *Batch[T])
		conf.slots = newSlots(1) // the loop takes one batch at a time
		conf.handle = func(ctx context.Context, a *attempt) error { return g.hand(ctx, out, a) }
		ctx, cancel := context.WithCancel(ctx)
		ended := make(chan struct{})
		var err error
		go func() {
			defer close(ended)
			err = g.run(ctx, conf)
		}()
		defer func() {
			cancel()
			<-ended
		}()
		for more := true; more; {
			select {
			case b := <-out:
				more = b.lend(yield)
			case <-ended:
				yield(nil, err)
				return
			}
		}
	}
}

// hand gives the messages of an attempt to the loop, and waits for its body.
func (g *Group[T]) hand(ctx context.Context, out chan<- *Batch[T], a *attempt) error {
	b := &Batch[T]{Partition: a.worker.partition, attempt: a, ctx: ctx, end: make(chan error, 1)}
	for _, d := range a.deliveries {
		m, err := g.topic.deliver(a, d)
		if err != nil {
			return err
		}
		b.Messages = append(b.Messages, m)
	}
	select {
	case out <- b:
		return <-b.end
	case <-a.worker.reading.Done():
		return errLeft
	}
}

// lend runs the loop's body. If that panics, the batch is left as after a break.
func (b *Batch[T]) lend(yield func(*Batch[T], error) bool) (more bool) {
	defer func() { b.finish(more) }()
	return yield(b, nil)
}

// finish ends the batch for the loop, which asks for more or not.
func (b *Batch[T]) finish(more bool) {
	switch {
	case b.err != nil:
		b.end <- b.err
	case more || b.done:
		b.end <- nil
	default:
		b.end <- errLeft
	}
}

// Context returns a context that ends with [ErrLost] when the partition is lost. It also ends after the DrainTimeout
// once the member is stopping, and after the HandlerTimeout.
func (b *Batch[T]) Context() context.Context {
	if b.ctx == nil {
		return context.Background()
	}
	return b.ctx
}

// Done marks the batch as handled. Call it before breaking out of the loop.
func (b *Batch[T]) Done() { b.done = true }

// Fail marks the batch as failed. Its messages are retried one at a time.
func (b *Batch[T]) Fail(err error) {
	if err == nil {
		err = errors.New("batch failed")
	}
	b.err = err
}

// Tx runs fn in an optimistic transaction that also moves the group's cursor past the whole batch, as [Msg.Tx] does for
// one message. A batch built from [NewMsg] in a test uses the transaction of its first message.
func (b *Batch[T]) Tx(ctx context.Context, fn func(tx *client.Tx) error) error {
	switch {
	case b.attempt != nil:
		return b.attempt.commitAll(ctx, b.attempt.deliveries, fn)
	case len(b.Messages) > 0:
		return b.Messages[0].Tx(ctx, fn)
	}
	return ErrNoCursor
}

// pool is the messages of a worker that wait for their batch.
type pool struct {
	waiting []*delivery   // in order
	more    chan struct{} // capacity 1: something was added
}

// gather lets a message wait for its batch.
func (w *worker) gather(d *delivery) {
	w.mu.Lock()
	w.pool.waiting = append(w.pool.waiting, d)
	w.mu.Unlock()
	notify(w.pool.more)
}

// serveBatches handles one batch after the other, until the worker ends or has to
// leave one.
func (w *worker) serveBatches() {
	for {
		ds := w.nextBatch()
		if ds == nil {
			return
		}
		w.handleBatch(ds)
		for _, d := range ds {
			if !d.isHandled() {
				return // nothing may come before it
			}
		}
	}
}

// nextBatch waits until there are enough messages, or the first has waited long
// enough. It returns nil when nothing is to be begun any more.
func (w *worker) nextBatch() []*delivery {
	conf := &w.member.conf
	var late <-chan time.Time
	over := conf.batchWait <= 0
	for {
		w.mu.Lock()
		n := len(w.pool.waiting)
		if n >= conf.batchMax || n > 0 && over {
			n = min(n, conf.batchMax)
			ds := append([]*delivery(nil), w.pool.waiting[:n]...)
			w.pool.waiting = append(w.pool.waiting[:0], w.pool.waiting[n:]...)
			w.mu.Unlock()
			return ds
		}
		w.mu.Unlock()
		if n > 0 && late == nil {
			timer := time.NewTimer(conf.batchWait)
			defer timer.Stop()
			late = timer.C
		}
		select {
		case <-w.pool.more:
		case <-late:
			over = true
		case <-w.reading.Done():
			return nil
		}
	}
}

// handleBatch hands a batch out, and its messages one by one if it has failed.
func (w *worker) handleBatch(ds []*delivery) {
	err := errors.New("a message is in backoff")
	if ds[0].inheritedPause() <= 0 {
		a := &attempt{worker: w, deliveries: ds}
		err = a.call(w.member.conf.timeout)
		a.report(err, false)
	}
	for _, d := range ds {
		switch {
		case d.isHandled(): // by a Tx
		case err == nil:
			d.done()
		case w.ctx.Err() != nil || errors.Is(err, errLeft):
			return
		default:
			if d.handle(); !d.isHandled() {
				return
			}
		}
	}
}
