//go:build integration

package holds

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func shortBackoff(int) time.Duration { return retryPause }

func openQueue(ctx context.Context, c *client.Client) (*queue.Queue[int], error) {
	return queue.Open[int](ctx, c, name, queue.WithShards(1), queue.WithBackoff(shortBackoff))
}

func enqueue(ctx context.Context, c *client.Client) error {
	q, err := openQueue(ctx, c)
	if err != nil {
		return err
	}
	_, err = q.Enqueue(ctx, 0)
	return err
}

func handleJobs(ctx context.Context, p *process, w work) error {
	q, err := openQueue(ctx, p.client)
	if err != nil {
		return err
	}
	return q.Run(ctx, func(ctx context.Context, _ *queue.Job[int]) error { return w(ctx) }, queue.WithDrainTimeout(0))
}

func loopOverJobs(ctx context.Context, p *process, w work) error {
	q, err := openQueue(ctx, p.client)
	if err != nil {
		return err
	}
	for d, err := range q.Jobs(ctx, queue.WithDrainTimeout(0)) {
		if err != nil {
			return err
		}
		_ = d.Finish(ctx, w(d.Context())) // an unfinished job comes again
	}
	return nil
}

func receiveJob(ctx context.Context, p *process, w work) error {
	q, err := openQueue(ctx, p.client)
	if err != nil {
		return err
	}
	deliveries, done, err := q.Receive(ctx, 1)
	if err != nil {
		return err
	}
	defer done()
	return deliveries[0].Finish(ctx, w(deliveries[0].Context()))
}

func openTopic(ctx context.Context, c *client.Client) (*pubsub.Topic[int], error) {
	return pubsub.Open[int](ctx, c, name, pubsub.WithPartitions(1), pubsub.Unlimited())
}

func publish(ctx context.Context, c *client.Client) error {
	topic, err := openTopic(ctx, c)
	if err != nil {
		return err
	}
	_, err = topic.Publish(ctx, 0)
	return err
}

var memberOptions = []pubsub.RunOption{pubsub.WithDrainTimeout(0), pubsub.WithBackoff(shortBackoff)}

func handleMessages(ctx context.Context, p *process, w work) error {
	topic, err := openTopic(ctx, p.client)
	if err != nil {
		return err
	}
	return topic.Group(name).Run(ctx, func(ctx context.Context, _ *pubsub.Msg[int]) error { return w(ctx) }, memberOptions...)
}

func loopOverBatches(ctx context.Context, p *process, w work) error {
	topic, err := openTopic(ctx, p.client)
	if err != nil {
		return err
	}
	for batch, err := range topic.Group(name).Batches(ctx, 1, 0, memberOptions...) {
		if err != nil {
			return err
		}
		batch.Fail(w(batch.Context()))
	}
	return nil
}
