package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	bulkName = "bulk"
	// bulkBatch jobs with unique keys fit into one EnqueueBatch.
	bulkBatch       = 40
	bulkCallers     = 4
	bulkConcurrency = 256
	bulkTopicKeys   = 1000
	// bulkPoll is how often the dead letters are counted while they are made.
	bulkPoll = 100 * time.Millisecond
)

// bulkRun measures the calls that change many items. The operator has a client of its own, whose traffic is counted.
type bulkRun struct {
	*scaleRun
	items    int
	operator *client.Client
	requests atomic.Int64
	bytes    atomic.Int64 // of requests and responses
}

func measureBulkOps(items int) func(context.Context, *scaleRun) error {
	return func(ctx context.Context, s *scaleRun) (err error) {
		if err := s.open(true); err != nil {
			return err
		}
		b := &bulkRun{scaleRun: s, items: s.number(items)}
		counted := []grpc.DialOption{grpc.WithChainUnaryInterceptor(b.count)}
		b.operator, err = client.New(client.Config{Endpoints: s.cluster.Endpoints(), DialOptions: counted})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, b.operator.Close()) }()
		if err := b.changeJobs(ctx); err != nil {
			return err
		}
		return b.changeLetters(ctx)
	}
}

func (b *bulkRun) count(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, cc, opts...)
	b.requests.Add(1)
	for _, m := range []any{req, reply} {
		if message, ok := m.(proto.Message); ok {
			b.bytes.Add(int64(proto.Size(message)))
		}
	}
	return err
}

// bulkStep is one call that changes all items, after its preparation, which may be nil.
type bulkStep struct {
	name    string
	prepare func(context.Context) error
	change  func() (int, error)
}

func (b *bulkRun) measure(ctx context.Context, steps ...bulkStep) error {
	for _, step := range steps {
		if err := b.measureStep(ctx, step); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
	}
	return nil
}

func (b *bulkRun) measureStep(ctx context.Context, step bulkStep) error {
	if step.prepare != nil {
		if err := step.prepare(ctx); err != nil {
			return err
		}
	}
	before, err := b.operator.Get(ctx, bulkName)
	if err != nil {
		return err
	}
	b.requests.Store(0)
	b.bytes.Store(0)
	began := time.Now()
	n, err := step.change()
	if err != nil {
		return err
	}
	if n != b.items {
		return fmt.Errorf("%d of %d items were changed", n, b.items)
	}
	b.note(step.name+": revisions", "", float64(b.operator.Seen()-before.Revision))
	b.note(step.name+": requests", "", float64(b.requests.Load()))
	b.note(step.name+": bytes", "MB", float64(b.bytes.Load())/(1<<20))
	b.note(step.name+": time", "s", time.Since(began).Seconds())
	return nil
}

func (b *bulkRun) changeJobs(ctx context.Context) error {
	own, err := queue.Open[[]byte](ctx, b.client(0), bulkName, queue.WithCodec[[]byte](rawCodec{}))
	if err != nil {
		return err
	}
	q, err := queue.Open[[]byte](ctx, b.operator, bulkName)
	if err != nil {
		return err
	}
	ids := make([]queue.ID, b.items)
	fill := func(ctx context.Context) error { return enqueueUnique(ctx, own, ids) }
	discard := func(ctx context.Context) error { return b.discardJobs(ctx, own) }
	later := time.Now().Add(time.Hour)
	return b.measure(ctx,
		bulkStep{"reschedule by filter", fill, func() (int, error) { return q.RescheduleMatching(ctx, later, queue.Filter{}) }},
		bulkStep{"reschedule by IDs", nil, func() (int, error) { return q.RescheduleAll(ctx, time.Now(), ids...) }},
		bulkStep{"redrive jobs", discard, func() (int, error) { return q.Redrive(ctx, queue.Filter{State: queue.Dead}) }},
		bulkStep{"cancel jobs", nil, func() (int, error) { return q.CancelAll(ctx, ids...) }},
		bulkStep{"purge jobs", fill, func() (int, error) { return q.Purge(ctx, queue.Filter{}) }})
}

// enqueueUnique fills ids with those of new jobs, each with a unique key.
func enqueueUnique(ctx context.Context, q *queue.Queue[[]byte], ids []queue.ID) error {
	return inParallel(ctx, bulkCallers, (len(ids)+bulkBatch-1)/bulkBatch, func(ctx context.Context, _, batch int) error {
		first := batch * bulkBatch
		var items []queue.Item[[]byte]
		for i := first; i < min(len(ids), first+bulkBatch); i++ {
			items = append(items, queue.Item[[]byte]{Value: []byte(payload), Opts: []queue.EnqueueOption{queue.Unique(strconv.Itoa(i))}})
		}
		added, err := q.EnqueueBatch(ctx, items...)
		copy(ids[first:], added)
		return err
	})
}

func (b *bulkRun) discardJobs(ctx context.Context, q *queue.Queue[[]byte]) error {
	discard := func(context.Context, *queue.Job[[]byte]) error { return queue.Discard(nil) }
	run := func(ctx context.Context) error { return q.Run(ctx, discard, queue.WithConcurrency(bulkConcurrency)) }
	return b.runUntilDead(ctx, run, func(ctx context.Context) (int64, error) {
		st, _, err := q.EstimateCounts(ctx)
		return int64(st.Dead), err
	})
}

// runUntilDead calls run until all items are dead letters.
func (b *bulkRun) runUntilDead(ctx context.Context, run func(context.Context) error, countDead func(context.Context) (int64, error)) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- run(running) }()
	for {
		select {
		case err := <-ended:
			return err
		case <-time.After(bulkPoll):
		}
		if dead, err := countDead(ctx); err != nil || dead == int64(b.items) {
			stop()
			<-ended
			return err
		}
	}
}

func (b *bulkRun) changeLetters(ctx context.Context) error {
	opts := []pubsub.Option{pubsub.MaxMessages(int64(max(1000, 4*b.items))), pubsub.WithCodec[[]byte](rawCodec{})}
	own, err := pubsub.Open[[]byte](ctx, b.client(0), bulkName, opts...)
	if err != nil {
		return err
	}
	topic, err := pubsub.Open[[]byte](ctx, b.operator, bulkName, opts...)
	if err != nil {
		return err
	}
	if err := b.publish(ctx, own); err != nil {
		return err
	}
	consumer, g := own.Group(bulkName), topic.Group(bulkName)
	run := func(ctx context.Context) error {
		discard := func(context.Context, *pubsub.Msg[[]byte]) error { return pubsub.Discard(nil) }
		return consumer.Run(ctx, discard, pubsub.From(pubsub.Earliest()), pubsub.WithConcurrency(bulkConcurrency))
	}
	discard := func(ctx context.Context) error { return b.runUntilDead(ctx, run, consumer.DeadCount) }
	return b.measure(ctx,
		bulkStep{"redrive messages", discard, func() (int, error) { return g.RedriveAll(ctx, g.Dead(ctx)) }},
		bulkStep{"purge messages", discard, func() (int, error) { return g.PurgeAll(ctx, g.Dead(ctx)) }})
}

func (b *bulkRun) publish(ctx context.Context, topic *pubsub.Topic[[]byte]) error {
	p := topic.Publisher()
	for i := range b.items {
		if _, err := p.Publish(ctx, []byte(payload), pubsub.Key(strconv.Itoa(i%bulkTopicKeys))); err != nil {
			return errors.Join(err, p.Close(ctx))
		}
	}
	return p.Close(ctx)
}
