//go:build v0.9.0

package main

import (
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func init() { tagged = append(tagged, writeCombined) }

// writeCombined leaves a caller whose first request was applied, and whose second is void.
func writeCombined(c *client.Client) {
	q := must(queue.Open[string](ctx, c, "signups", queue.WithShards(1)))
	applied := combined.WithRequest(ctx, combined.Request{Caller: "web", Number: 1})
	note(c, "combined", must(q.EnqueueBatch(applied, queue.Item[string]{Value: "combined"}))[0])
	void := combined.Job{Request: combined.Request{Caller: "web", Number: 2}}
	must(q.Enqueue(combined.WithRetry(ctx, void), "alone", queue.Unique(void.Key(), queue.Window(combined.Window))))
}
