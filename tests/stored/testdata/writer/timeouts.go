//go:build v0.2.0

package main

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func init() { tagged = append(tagged, writeTimeouts) }

// writeTimeouts leaves a group in which a message has timed out, and one in which a message hangs after its timeout.
func writeTimeouts(c *client.Client) {
	handlers := map[string]func(context.Context, *message) error{
		"slow": func(ctx context.Context, _ *message) error {
			<-ctx.Done()
			return ctx.Err()
		},
		"hanging": func(context.Context, *message) error { select {} },
	}
	for name, h := range handlers {
		topic := openTopic(c, name)
		must(topic.Publish(ctx, name, pubsub.Key("k"), pubsub.Timeout(100*time.Millisecond)))
		must(topic.Publish(ctx, "behind", pubsub.Key("k")))
		consume(topic, h)
	}
	for name := range handlers {
		awaitFailure(c, name)
	}
}
