package pubsub

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/origin"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/group"
)

// Batch is a sequence of messages from one partition that a consumer handles together. Only the loop that received
// it may use it.
type Batch[T any] struct {
	Messages  []*Msg[T]
	Partition int

	call *group.Call // nil in a batch that a test has made
	ctx  context.Context
	err  error
	done bool
	end  chan error // capacity 1: how the loop has ended it
}

// Batches is like Run, but yields batches. A batch has up to max messages of one partition, never more than 256, and is
// yielded at the latest when its first message has waited for wait. It counts as handled when the loop asks for the
// next one, or when its Tx commits. If the loop breaks, its last batch is delivered again unless Done was called. It is a wait.
//
// After [Batch.Fail], or a Tx that the store has refused, the batch is retried in halves. A single message has Run's
// backoff and attempts, so only those that fail alone block their key or become dead letters. Batches are also halved after a consumer has
// died, and double again with each success.
//
// The loop ends with ctx's error or one of Run's. It then stores its progress and releases its partitions.
func (g *Group[T]) Batches(ctx context.Context, max int, wait time.Duration, opts ...RunOption) iter.Seq2[*Batch[T], error] {
	return retry.Stream(ctx, g.topic.handle.Client, func(yield func(*Batch[T], error) bool) {
		conf := newRunConfig(opts)
		if len(conf.middleware) > 0 {
			yield(nil, errors.New("WithMiddleware is an option of Run; with Batches, wrap the loop's body"))
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		out := make(chan *Batch[T])
		if conf.BatchMax = min(max, group.WindowMessages); max < 1 {
			conf.BatchMax = 1
		}
		conf.BatchWait, conf.Concurrency = wait, 1 // the loop takes one batch at a time
		conf.Handle = func(handling context.Context, call *group.Call) error { return g.hand(handling, call, out, ctx.Done()) }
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
	})
}

// hand passes the messages of a call to the loop, unless that has stopped, and waits for its body.
func (g *Group[T]) hand(ctx context.Context, call *group.Call, out chan<- *Batch[T], stopped <-chan struct{}) error {
	b := &Batch[T]{Partition: call.Messages[0].Partition, call: call, end: make(chan error, 1)}
	for i := range call.Messages {
		m, err := g.topic.deliver(&call.Messages[i])
		if err != nil {
			return err
		}
		b.Messages = append(b.Messages, m)
	}
	var only fmt.Stringer // with several messages, it is unknown which of them a call with the context concerns
	if len(b.Messages) == 1 {
		only = &b.Messages[0].uid
	}
	b.ctx = origin.With(ctx, g.name, only)
	select {
	case out <- b:
		return <-b.end
	case <-stopped:
		return group.ErrLeft
	}
}

// lend runs the loop's body. If that panics, the batch is left as after a break.
func (b *Batch[T]) lend(yield func(*Batch[T], error) bool) (more bool) {
	defer func() {
		if b.err == nil && !more && !b.done {
			b.err = group.ErrLeft
		}
		b.end <- b.err
	}()
	return yield(b, nil)
}

// Context returns a context that ends with [ErrLost] when the partition is lost. It also ends after the drain timeout
// once the consumer is stopping, and after [WithTimeout].
func (b *Batch[T]) Context() context.Context {
	if b.ctx == nil {
		return context.Background()
	}
	return b.ctx
}

// Done marks the batch as handled. Call it before breaking out of the loop. If it is deferred directly, a panic skips it.
func (b *Batch[T]) Done() {
	if !callback.DeferredInPanic() {
		b.done = true
	}
}

// Fail marks the batch as failed. err has the meaning of a handler's error. See [Group.Batches].
func (b *Batch[T]) Fail(err error) {
	if err == nil {
		err = errors.New("batch failed")
	}
	b.err = callback.Checked(err)
	if b.call != nil {
		b.call.Fail()
	}
}

// Tx runs fn in an optimistic transaction that also moves the group's cursor past the whole batch, as [Msg.Tx] does for
// one message. It returns [ErrHandled] if any of them has had its commit. A batch built from [NewMsg] in a test uses
// the transaction of its first message. It is a request.
//
// After an error of fn's own, call [Batch.Fail]: otherwise the whole batch counts as handled. A failed guard may concern
// only one message, so a larger batch is retried in halves, without the messages for which [Msg.Done] was called.
func (b *Batch[T]) Tx(ctx context.Context, fn func(tx *client.Tx) error) error {
	switch {
	case b.call != nil:
		return b.call.Commit(ctx, fn)
	case len(b.Messages) > 0:
		return b.Messages[0].Tx(ctx, fn)
	}
	return ErrNoCursor
}
