package demo

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The queues keep their finished jobs, except for the webhooks.
const (
	keptFor  = time.Hour
	keptJobs = 500
)

// order is the value of the jobs and messages of a sale. Its number decides which steps fail.
type order struct {
	Number   int64  `json:"order"`
	Customer string `json:"customer"`
	Cents    int    `json:"cents"`
}

func newOrder(number int64) order {
	return order{number, fmt.Sprintf("customer-%d@example.com", 100+rand.N(900)), 500 + rand.N(20000)}
}

func openQueue(ctx context.Context, c *client.Client, name string) (*queue.Queue[order], error) {
	return queue.Open[order](ctx, c, name, queue.WithShards(4), queue.WithMaxLength(2000), queue.WithMaxAttempts(3),
		queue.WithBackoff(func(attempt int) time.Duration { return time.Duration(attempt) * 20 * time.Second }))
}

func openOrders(ctx context.Context, c *client.Client) (*pubsub.Topic[order], error) {
	return pubsub.Open[order](ctx, c, "orders", pubsub.WithPartitions(4), pubsub.MaxAge(time.Hour), pubsub.MaxMessages(5000))
}

// seedWork gives the shop a backlog, scheduled jobs and dead letters from the start.
func seedWork(ctx context.Context, c *client.Client) error {
	enqueue := func(name string, n int64, opts ...queue.EnqueueOption) error {
		q, err := openQueue(ctx, c, name)
		if err != nil {
			return err
		}
		var items []queue.Item[order]
		for i := range n {
			items = append(items, queue.Item[order]{Value: newOrder(i * 97), Opts: opts})
		}
		_, err = q.EnqueueBatch(ctx, items...)
		return err
	}
	keep := func(name string) error {
		q, err := openQueue(ctx, c, name)
		if err != nil {
			return err
		}
		return q.KeepFinished(ctx, keptFor, keptJobs)
	}
	_, err := counter.NewInt64(c, "stats/orders").Add(ctx, 97*100-1)
	return errors.Join(err, keep("thumbnails"), keep("emails"),
		enqueue("thumbnails", 60), enqueue("thumbnails", 60),
		enqueue("emails", 4), enqueue("emails", 6, queue.Delay(time.Hour)), enqueue("webhooks", 5))
}

// sell takes orders, at a rate that rises and falls.
func (h host) sell(ctx context.Context) error {
	orders, err := openOrders(ctx, h.Client)
	if err != nil {
		return err
	}
	var queues []*queue.Queue[order]
	for _, name := range []string{"emails", "thumbnails", "webhooks"} {
		q, err := openQueue(ctx, h.Client, name)
		if err != nil {
			return err
		}
		queues = append(queues, q)
	}
	for start := time.Now(); ctx.Err() == nil; {
		number, err := counter.NewInt64(h.Client, "stats/orders").Add(ctx, 1)
		if err != nil {
			return err
		}
		o := newOrder(number)
		if _, err := orders.Publish(ctx, o, pubsub.Key(o.Customer)); err != nil {
			return err
		}
		for _, q := range queues {
			_, err := q.Enqueue(ctx, o, queue.Unique(fmt.Sprint("order/", o.Number)))
			if err != nil && !errors.Is(err, queue.ErrFull) {
				return err
			}
		}
		perSecond := 3.5 + 2*math.Sin(time.Since(start).Seconds()/6)
		backoff.Sleep(ctx, time.Duration(float64(time.Second)/perSecond))
	}
	return nil
}

func (h host) runCron(ctx context.Context) error {
	q, err := openQueue(ctx, h.Client, "emails")
	if err != nil {
		return err
	}
	return q.Cron(ctx, queue.Cron[order]{Name: "sales-report", Schedule: "* * * * *", Job: func(time.Time) order { return newOrder(1) }})
}

// runJobs works on a queue. A job takes about d, and ends with the result of check.
func (h host) runJobs(ctx context.Context, name string, concurrency int, d time.Duration, check func(order) error) error {
	q, err := openQueue(ctx, h.Client, name)
	if err != nil {
		return err
	}
	return q.Run(ctx, func(ctx context.Context, j *queue.Job[order]) error {
		work(ctx, d)
		return check(j.Value)
	}, queue.WithConcurrency(concurrency), queue.WithDrainTimeout(time.Millisecond))
}

func succeed(order) error { return nil }

func (h host) sendEmails(ctx context.Context) error {
	return h.runJobs(ctx, "emails", 2, time.Second, func(o order) error {
		if o.Number%97 == 0 {
			return queue.Discard(fmt.Errorf("smtp: 550 mailbox %s does not exist", o.Customer))
		}
		if o.Number%97 == 2 {
			return queue.Discard(fmt.Errorf("render receipt: order %d has no address", o.Number))
		}
		return nil
	})
}

// resizeImages is a little too slow, so its backlog grows.
func (h host) resizeImages(ctx context.Context) error {
	return h.runJobs(ctx, "thumbnails", 3, time.Second, succeed)
}

func (h host) deliverWebhooks(ctx context.Context) error {
	return h.runJobs(ctx, "webhooks", 4, 800*time.Millisecond, func(order) error {
		if rand.N(8) == 0 {
			return errors.New("POST /hooks/order: 503 Service Unavailable")
		}
		return nil
	})
}

// consume is runJobs for a consumer group of the orders.
func (h host) consume(ctx context.Context, group string, concurrency int, d time.Duration, check func(order) error) error {
	orders, err := openOrders(ctx, h.Client)
	if err != nil {
		return err
	}
	return orders.Group(group).Run(ctx, func(ctx context.Context, m *pubsub.Msg[order]) error {
		work(ctx, d)
		return check(m.Value)
	}, pubsub.WithConcurrency(concurrency), pubsub.WithDrainTimeout(time.Millisecond))
}

func (h host) bill(ctx context.Context) error {
	return h.consume(ctx, "billing", 4, 100*time.Millisecond, func(o order) error {
		if o.Number%97 < 2 {
			return pubsub.Discard(errors.New("card declined: insufficient funds"))
		}
		return nil
	})
}

func (h host) ship(ctx context.Context) error {
	return h.consume(ctx, "shipping", 4, 600*time.Millisecond, succeed)
}

// analyze is too slow, so its group falls behind.
func (h host) analyze(ctx context.Context) error {
	return h.consume(ctx, "analytics", 1, 700*time.Millisecond, succeed)
}
