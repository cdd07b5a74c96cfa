package main

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

type message = pubsub.Msg[string]

// writeOrders publishes in every way, and leaves a durable subscription after the first message.
func writeOrders(c *client.Client) {
	topic := must(pubsub.Open[string](ctx, c, "orders", pubsub.WithPartitions(2), pubsub.WithDedupWindow(time.Hour),
		pubsub.MaxAge(24*time.Hour), pubsub.MaxMessages(100), pubsub.MaxBytes(1<<20)))
	must(topic.Publish(ctx, "one", pubsub.DedupID("first")))
	note(c, "offset", must(topic.Publish(ctx, "two", pubsub.Key("k"), pubsub.WithHeader("h", "v"))))
	publisher := topic.Publisher()
	must(publisher.Publish(ctx, "three", pubsub.Key("k")))
	must(publisher.Publish(ctx, "four", pubsub.Key("k")))
	check(publisher.Close(ctx))
	check(c.Update(ctx, func(tx *client.Tx) error {
		return errors.Join(topic.PublishTx(tx, "five", pubsub.Key("k")), topic.PublishTx(tx, "six", pubsub.Key("k")))
	}))
	for m, err := range topic.Subscribe(ctx, pubsub.Durable("audit", pubsub.Earliest())) {
		check(err)
		m.Done()
		break
	}
}

func openTopic(c *client.Client, name string) *pubsub.Topic[string] {
	return must(pubsub.Open[string](ctx, c, name, pubsub.WithPartitions(1), pubsub.MaxAge(24*time.Hour)))
}

// consume starts a member of the group "g" that runs until the process exits.
func consume(topic *pubsub.Topic[string], h func(context.Context, *message) error) {
	backoff := withBackoff(func(int) time.Duration { return delay })
	go func() { check(topic.Group("g").Run(ctx, h, backoff, withConcurrency(4))) }()
}

// writeGroup leaves a cursor with a handled, a dead, a failed and a running message, and one that was handled after them.
func writeGroup(c *client.Client) {
	topic := openTopic(c, "payments")
	for _, m := range []struct{ key, value string }{
		{"a", "handled"}, {"b", "dead"}, {"c", "failed"}, {"c", "behind failed"}, {"d", "running"}, {"e", "overtook"},
	} {
		must(topic.Publish(ctx, m.value, pubsub.Key(m.key), pubsub.WithHeader("h", "v")))
	}
	consume(topic, func(_ context.Context, m *message) error {
		switch m.Value {
		case "dead":
			return discard(errors.New("card refused"))
		case "failed":
			return errors.New("bank busy")
		case "running":
			select {}
		}
		return nil
	})
	awaitValue(c, "topic/payments:group/g/dead/", "card refused")
	awaitFailure(c, "payments")
	await(func() bool { return must(topic.Group("g").Lag(ctx)).Messages == 3 })
}

func awaitFailure(c *client.Client, topic string) {
	awaitValue(c, "topic/"+topic+":group/g/cursor/", `"failures"`)
}

func fillCrashingTopic(c *client.Client) {
	topic := openTopic(c, "crashing")
	must(topic.Publish(ctx, "running", pubsub.Key("k")))
	must(topic.Publish(ctx, "behind", pubsub.Key("k")))
}

// holdMessage returns while a member handles the first message of the crashing topic. In the second stage, the message
// is a suspect, so the cursor counts a crash for it.
func holdMessage(c *client.Client) {
	started := make(chan struct{})
	consume(openTopic(c, "crashing"), func(context.Context, *message) error {
		close(started)
		select {}
	})
	<-started
}
