//go:build v0.7.0

package main

import (
	"context"
	"errors"
	"log"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func init() { tagged = append(tagged, writeBatches) }

// writeBatches leaves a batch that has failed, before its follow-up, and one of which one job of three is done.
func writeBatches(c *client.Client) {
	q := must(queue.Open[string](ctx, c, "rows", queue.WithShards(1)))
	set := must(batch.Open[string](ctx, c, "imports"))
	failBatch(set, q, "failed")

	check(set.Start(ctx, "open", "data of open", func(b *batch.Batch) error {
		check(batch.Add(ctx, b, q, "r1", "r1"))
		workRows(q)
		return errors.Join(batch.Add(ctx, b, q, "r2", "r2"), batch.Add(ctx, b, q, "r3", "r3"))
	}))
}

// failBatch runs a batch to its end. One of its two jobs fails.
func failBatch(set *batch.Set[string], q *queue.Queue[string], id string) {
	check(set.Start(ctx, id, "data of "+id, func(b *batch.Batch) error {
		return errors.Join(batch.Add(ctx, b, q, "good", "good"), batch.Add(ctx, b, q, "bad", "bad"))
	}))
	workRows(q)
	if _, err := set.Wait(ctx, id); !errors.Is(err, batch.ErrFailed) {
		log.Panicf("batch %q has not failed: %v", id, err)
	}
}

// workRows runs the queue's jobs, of which "bad" becomes a dead letter.
func workRows(q *queue.Queue[string]) {
	workUntil(q, func(_ context.Context, j *job) error {
		if j.Value == "bad" {
			return queue.Discard(errors.New("bad row"))
		}
		return nil
	}, func(s queue.Stats) bool { return s.Ready+s.Running == 0 })
}
