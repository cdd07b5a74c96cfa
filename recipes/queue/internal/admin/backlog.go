package admin

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// countItems counts the jobs as if none were claimed, and finds the oldest.
func (c *census) countItems(ctx context.Context) error {
	var future, ready []store.Range
	for _, n := range c.Config.All() {
		future = append(future, futureOf(n, c.now))
		ready = append(ready, store.Range{From: schema.DueOf(n), End: futureOf(n, c.now).From})
		for lane := range c.Config.Lanes {
			ready = append(ready, store.Below(schema.LaneOf(n, lane)))
		}
	}
	counts, err := c.getAll(ctx, len(future), func(i int, at client.GetOption) client.Op {
		return client.OpGet(future[i].From, client.Range(future[i].End), client.CountOnly(), at)
	})
	if err != nil {
		return err
	}
	for _, res := range counts {
		c.Delayed += int(res.Count)
	}
	claimsOf := make(map[int]int64)
	for key := range c.claims {
		claimsOf[schema.ShardOf(key)]++
	}
	heads, err := c.getAll(ctx, len(ready), func(i int, at client.GetOption) client.Op {
		limit := client.Limit(int64(c.head) + claimsOf[schema.ShardOf(ready[i].From)])
		return client.OpGet(ready[i].From, client.Range(ready[i].End), client.KeysOnly(), limit, at)
	})
	if err != nil {
		return err
	}
	if err := c.findOldest(ctx, heads); err != nil {
		return err
	}
	if c.sample && (c.Config.Packed || c.oldChunk > 0) {
		return c.estimateReady(ctx, heads)
	}
	for i, head := range heads {
		jobs, err := c.countReady(ctx, ready[i], head)
		if err != nil {
			return err
		}
		c.Ready += jobs
	}
	return nil
}

// estimateReady adds the jobs of the ranges whose first keys were read to Ready.
func (c *census) estimateReady(ctx context.Context, heads []*client.GetResult) error {
	var lanes []*client.GetResult
	for _, head := range heads {
		if len(head.KVs) > 0 && schema.DueTime(head.KVs[0].Key) == 0 {
			lanes = append(lanes, head)
		} else {
			c.Ready += int(head.Count) // delayed jobs are not packed
		}
	}
	totals, exact, err := sequence.Estimate(ctx, c.client, lanes, func(_ int, kv client.KV) int64 {
		if jobs := schema.JobsIn(kv.Key); jobs > 1 {
			return int64(jobs)
		}
		return int64(max(c.oldChunk, 1))
	})
	for _, jobs := range totals {
		c.Ready += int(jobs)
	}
	c.estimated = !exact || c.oldChunk > 0
	return err
}

// countReady counts the jobs of a range whose first keys were read.
func (c *census) countReady(ctx context.Context, r store.Range, head *client.GetResult) (jobs int, err error) {
	switch {
	case c.oldChunk > 0 && head.Count > 0:
		for kv, err := range c.reader.Items(ctx, r) {
			if err != nil {
				return 0, err
			}
			jobs += jobOf(kv, nil, 0).Jobs()
		}
	case !head.More:
		for _, kv := range head.KVs {
			jobs += schema.JobsIn(kv.Key)
		}
	case c.Config.Packed && !schema.IsDue(head.KVs[0].Key): // delayed jobs are not packed
		return c.reader.CountJobs(ctx, r)
	default:
		jobs = int(head.Count)
	}
	return jobs, nil
}
