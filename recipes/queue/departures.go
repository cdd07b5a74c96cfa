package queue

import (
	"context"
	"iter"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/shard"
)

// Departures yields, as it happens, how many jobs have left their place in the queue:
// they are done, dead or cancelled, or were moved for a retry. It measures the throughput
// of all workers from outside, with one watch that carries no payloads. The loop ends
// with the error of that watch.
func (q *core) Departures(ctx context.Context) iter.Seq2[int, error] {
	return func(yield func(int, error) bool) {
		for batch, err := range q.client.WatchBatches(ctx, shard.ItemPrefix, client.Prefix(), client.WithoutPuts()) {
			n := 0
			for _, e := range batch.Events {
				n += shard.JobsIn(e.KV.Key)
			}
			if !yield(n, q.wrap("watch", err)) {
				return
			}
		}
	}
}
