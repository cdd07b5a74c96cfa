package admin

import (
	"cmp"
	"context"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file counts the claimed jobs for Stats. A worker claims an item (one job, or a chunk of jobs) with an entry in
// its journal. The item's key does not change, so only the claims show which jobs are running.

// dropEndedClaims checks the claims of some keys, and deletes those whose items no longer exist.
func dropEndedClaims(ctx context.Context, from source, claims map[string]*claim, keys []string) error {
	reads := make([]sharedread.Read, len(keys))
	for i, key := range keys {
		reads[i] = sharedread.Key(key, client.KeysOnly(), from.atRevision())
	}
	items, err := sharedread.All(ctx, from.client, reads...)
	if err != nil {
		return err
	}
	for i, key := range keys {
		if !claims[key].isOf(items[i]) {
			delete(claims, key)
		}
	}
	return nil
}

// isOf reports whether a read of the claim's key has found the item that was claimed.
func (c *claim) isOf(item *client.GetResult) bool {
	return len(item.KVs) > 0 && int64(item.KVs[0].CreateRevision) == c.Create
}

// byAge orders claims by the creation of their items, the oldest first.
func byAge(a, b *claim) int {
	return cmp.Or(cmp.Compare(a.Create, b.Create), strings.Compare(a.Key, b.Key))
}

// jobsLeft returns how many jobs of the claimed item have not ended. An item that exists counts as at least one job.
func (c *claim) jobsLeft() int { return max(1, schema.JobsIn(c.Key)-c.Done.Len()) }

// estimateRunning sets claim.running, the number of a claim's jobs that count as running. A journal does not distinguish
// running jobs from prefetched jobs, so a worker's oldest jobs count as running, up to its concurrency. A worker that has
// died runs no job.
func estimateRunning(claimsByAge []*claim, workers []Worker, now int64) {
	freeSlots := make(map[string]int)
	for _, w := range workers {
		freeSlots[w.ID] = w.Concurrency
	}
	for _, c := range claimsByAge {
		if c.state(now) != Running {
			continue
		}
		worker := schema.Record(c.journal) // the last segment of a journal's key is its worker's ID
		c.running = min(c.jobsLeft(), freeSlots[worker])
		freeSlots[worker] -= c.running
	}
}

// claimCorrection is what must be added to counts that were taken from the items' keys alone.
//
// For example, the key of a chunk of 10 jobs counts as 10 ready jobs. If 3 of them have ended and 2 are running, the
// correction is -5 ready and +2 running.
type claimCorrection struct{ ready, delayed, running int }

// correctionFor returns the sum of the claims' corrections.
func correctionFor(claims []*claim, now int64) claimCorrection {
	var sum claimCorrection
	addWaiting := func(due int64, jobs int) {
		if due > now {
			sum.delayed += jobs
		} else {
			sum.ready += jobs
		}
	}
	for _, c := range claims {
		// Take back what the key has counted, and count the jobs as the claim describes them.
		left := c.jobsLeft()
		countedByKey := left + c.Done.Len()
		addWaiting(schema.DueTime(c.Key), -countedByKey)
		addWaiting(c.due(), left-c.running)
		sum.running += c.running
	}
	return sum
}
