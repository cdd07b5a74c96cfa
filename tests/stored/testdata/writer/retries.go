//go:build v0.8.0

package main

import (
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func init() { tagged = append(tagged, writeRetryableBatch, writeReplacedJob) }

func writeRetryableBatch(c *client.Client) {
	q := must(queue.Open[string](ctx, c, "pages", queue.WithShards(1)))
	set := must(batch.Open[string](ctx, c, "exports", batch.AllowRetry()))
	failBatch(set, q, "retryable")
}

func writeReplacedJob(c *client.Client) {
	q := must(queue.Open[string](ctx, c, "reminders", queue.WithShards(1)))
	for _, value := range []string{"replaced", "replacement"} {
		must(q.Enqueue(ctx, value, queue.Unique("k"), queue.Replace(), queue.Delay(30*time.Second)))
	}
}
