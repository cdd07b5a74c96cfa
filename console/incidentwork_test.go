package console

// What the programs of a site do, and what goes wrong for them.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	sendEvery   = 25 * time.Second
	healthEvery = 10 * time.Second
	badPayload  = "order without an address"
)

var errNoAddress = errors.New("no address")

// workFunc is the body of a handler or a health check.
type workFunc = func(context.Context) error

func succeed(context.Context) error { return nil }

func fail(context.Context) error { return errors.New("database is down") }

func (s *site) breakDown() { s.broken.Store(true) }

func (s *site) repair() { s.broken.Store(false) }

// whileBroken returns a function that is f while the dependency is down, and succeeds otherwise.
func (s *site) whileBroken(f workFunc) workFunc {
	return func(ctx context.Context) error {
		if s.broken.Load() {
			return f(ctx)
		}
		return nil
	}
}

// hang blocks while the dependency is down, whatever its context says.
func (s *site) hang(context.Context) error {
	for s.broken.Load() && s.t.Context().Err() == nil {
		s.elapse(healthEvery)
	}
	return nil
}

// fill writes until the store is full.
func (s *site) fill() {
	const size = 64 << 10
	c := s.program().client
	var err error
	for i := 0; err == nil && i < 2*siteQuota/size; i++ {
		_, err = c.Put(s.t.Context(), fmt.Sprint("blob/", i), make([]byte, size))
	}
	require.ErrorIs(s.t, err, client.ErrNoSpace)
}

func (s *site) deletePrefix(prefix string) {
	_, err := s.program().client.Delete(s.t.Context(), prefix, client.Prefix())
	require.NoError(s.t, err)
}

// repeat runs f every sendEvery. It may fail only when the program stops.
func (p *program) repeat(f workFunc) {
	p.run(func(ctx context.Context) error {
		for backoff.Sleep(ctx, sendEvery) {
			if err := f(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

func (p *program) queue(opts ...queue.Option) *queue.Queue[string] {
	q, err := queue.Open[string](p.ctx, p.client, "pay", append(opts, queue.WithShards(2))...)
	require.NoError(p.t, err)
	return q
}

func (p *program) enqueue() *queue.Queue[string] {
	q := p.queue()
	p.repeat(func(ctx context.Context) error {
		_, err := q.Enqueue(ctx, "invoice")
		return err
	})
	return q
}

func (p *program) work(f workFunc, opts ...queue.Option) {
	q := p.queue(opts...)
	p.run(func(ctx context.Context) error {
		return q.Run(ctx, func(ctx context.Context, _ *queue.Job[string]) error { return f(ctx) }, queue.WithConcurrency(4))
	})
}

// workAllBut fails the jobs with one payload.
func (p *program) workAllBut(payload string) {
	q := p.queue()
	p.run(func(ctx context.Context) error {
		return q.Run(ctx, func(_ context.Context, j *queue.Job[string]) error {
			if j.Value == payload {
				return errNoAddress
			}
			return nil
		})
	})
}

func (p *program) cron() {
	q := p.queue()
	entry := queue.Cron[string]{Name: "invoices", Schedule: "* * * * *", Job: func(time.Time) string { return "tick" }}
	p.run(func(ctx context.Context) error { return q.Cron(ctx, entry) })
}

func (p *program) batches() *batch.Set[string] {
	set, err := batch.Open[string](p.ctx, p.client, "payroll")
	require.NoError(p.t, err)
	return set
}

// startBatch adds a job to a batch, and seals the batch if f then succeeds.
func (p *program) startBatch(id string, f workFunc, opts ...queue.EnqueueOption) error {
	return p.batches().Start(p.ctx, id, "report", func(b *batch.Batch) error {
		return errors.Join(batch.Add(p.ctx, b, p.queue(), "ann", "salary", opts...), f(p.ctx))
	})
}

// sweep runs the batches, with f as their follow-up.
func (p *program) sweep(f workFunc) {
	set := p.batches()
	followUp := func(ctx context.Context, _ *queue.Job[batch.Ended[string]]) error { return f(ctx) }
	p.run(func(ctx context.Context) error {
		return set.Run(ctx, batch.FollowUp[string]{OnSuccess: followUp, OnFailure: followUp})
	})
}

func (p *program) topic() *pubsub.Topic[string] {
	topic, err := pubsub.Open[string](p.ctx, p.client, "orders", pubsub.MaxAge(30*time.Minute), pubsub.WithPartitions(2))
	require.NoError(p.t, err)
	return topic
}

// publish gives all messages one key, so each waits for the one before.
func (p *program) publish() {
	topic := p.topic()
	p.repeat(func(ctx context.Context) error {
		_, err := topic.Publish(ctx, "order", pubsub.Key("customer"))
		return err
	})
}

// publishBurst publishes n messages at once, with the key of publish.
func (p *program) publishBurst(n int) {
	publisher := p.topic().Publisher()
	for range n {
		_, err := publisher.Publish(p.ctx, "order", pubsub.Key("customer"))
		require.NoError(p.t, err)
	}
	require.NoError(p.t, publisher.Close(p.ctx))
}

func (p *program) consume(f workFunc, opts ...pubsub.RunOption) {
	group := p.topic().Group("billing")
	p.run(func(ctx context.Context) error {
		return group.Run(ctx, func(ctx context.Context, _ *pubsub.Msg[string]) error { return f(ctx) }, opts...)
	})
}

// consumeAllBut fails the messages with one payload while the site is broken.
func (p *program) consumeAllBut(payload string) {
	group := p.topic().Group("billing")
	p.run(func(ctx context.Context) error {
		return group.Run(ctx, func(_ context.Context, m *pubsub.Msg[string]) error {
			if m.Value == payload && p.broken.Load() {
				return errNoAddress
			}
			return nil
		})
	})
}

func (p *program) campaign() {
	e := election.New[string](p.client, "scheduler", election.WithHealth(p.whileBroken(fail), healthEvery))
	p.run(func(ctx context.Context) error {
		return e.Run(ctx, "leader", func(ctx context.Context, _ *election.Leadership[string]) error {
			<-ctx.Done()
			return ctx.Err()
		})
	})
}

// leadWithRestarts runs a leader that uses the dependency at intervals, and starts it again when it fails.
func (p *program) leadWithRestarts(interval time.Duration) {
	lead := func(ctx context.Context, _ *election.Leadership[string]) error {
		for backoff.Sleep(ctx, interval) {
			if p.broken.Load() {
				return fail(ctx)
			}
		}
		return nil
	}
	p.run(func(ctx context.Context) (err error) {
		for ctx.Err() == nil {
			err = election.New[string](p.client, "scheduler").Run(ctx, "leader", lead)
		}
		return err
	})
}

func (p *program) register(address string) {
	health := discovery.Health{Every: healthEvery, Check: p.whileBroken(fail)}
	r, err := discovery.Register(p.ctx, p.client, discovery.Instance[string]{Service: "mail", Addr: address}, discovery.WithHealth(health))
	require.NoError(p.t, err)
	p.run(func(ctx context.Context) error {
		<-ctx.Done()
		assert.NoError(p.t, r.Close(context.WithoutCancel(ctx)))
		return nil
	})
}
