package browser

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// illustrateShop shows a busy cluster whose only problem is the dead letter of docs/tutorial.md. The demo has too many
// problems for a first picture.
func illustrateShop(b tab) {
	c := servertest.Three(b.t).Client()
	for name, slots := range map[string]int{"mail": 4, "invoices": 5, "thumbnails": 3} {
		runShopQueue(b, c, name, slots)
	}
	runShopTopic(b, c)
	runShopLocks(b, c)
	mail := must(queue.Open[[]byte](b.t.Context(), c, "mail", queue.WithCodec(client.Raw())))(b)
	must(mail.Enqueue(b.t.Context(), []byte("bob"), queue.Attempts(1)))(b)

	b.base = serve(b.t, c, console.Config{})
	b.open("")
	backoff.Sleep(b.t.Context(), 70*time.Second) // for the trends, and until the failure is over a minute old
	b.see("#attention", "1 dead letter")
	b.illustrate("overview")
	b.open("queue?name=mail&state=dead")
	backoff.Sleep(b.t.Context(), 60*time.Second) // rates are measured only while the page is open
	b.see("main", "the mail server is down")
	b.illustrate("dead-letters")
}

// sendInWaves calls send in the background, between two and ten times a second.
func sendInWaves(b tab, send func(context.Context) error) {
	background(b, func(ctx context.Context) error {
		start := time.Now()
		for send(ctx) == nil {
			perSecond := 6 + 4*math.Sin(time.Since(start).Seconds()/3)
			backoff.Sleep(ctx, time.Duration(float64(time.Second)/perSecond))
		}
		return nil
	})
}

// runShopQueue keeps a queue busy. Its worker falls behind in each wave, and then catches up.
func runShopQueue(b tab, c *client.Client, name string, slots int) {
	q := must(queue.Open[[]byte](b.t.Context(), c, name, queue.WithCodec(client.Raw())))(b)
	sendInWaves(b, func(ctx context.Context) error { return errorOf(q.Enqueue(ctx, []byte("ada"))) })
	handle := func(ctx context.Context, j *queue.Job[[]byte]) error {
		if string(j.Value) == "bob" {
			return errors.New("exit code 1: the mail server is down")
		}
		backoff.Sleep(ctx, time.Duration(slots)*150*time.Millisecond)
		return nil
	}
	background(b, func(ctx context.Context) error { return q.Run(ctx, handle, queue.WithConcurrency(slots)) })
}

func runShopTopic(b tab, c *client.Client) {
	orders := must(pubsub.Open[string](b.t.Context(), c, "orders", pubsub.MaxAge(time.Hour)))(b)
	sendInWaves(b, func(ctx context.Context) error { return errorOf(orders.Publish(ctx, "order")) })
	for group, duration := range map[string]time.Duration{
		"analytics": 150 * time.Millisecond,
		"billing":   110 * time.Millisecond,
		"shipping":  130 * time.Millisecond,
	} {
		handle := func(ctx context.Context, _ *pubsub.Msg[string]) error {
			backoff.Sleep(ctx, duration)
			return nil
		}
		background(b, func(ctx context.Context) error {
			return orders.Group(group).Run(ctx, handle, pubsub.WithConcurrency(1))
		})
	}
}

func runShopLocks(b tab, c *client.Client) {
	for _, name := range []string{"catalog", "reports/daily"} {
		background(b, func(ctx context.Context) error {
			return lock.New(c, name).Do(ctx, func(ctx context.Context, _ *lock.Held) error {
				<-ctx.Done()
				return nil
			})
		})
	}
}
