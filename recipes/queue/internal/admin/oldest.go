package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// findOldest sets Oldest from the first keys of the ranges that are ready. Jobs in lanes are
// ordered by their commits, the others by their due times.
func (c *census) findOldest(ctx context.Context, heads []*client.GetResult) error {
	if c.keysOnly {
		return nil
	}
	var lanes, due []client.KV
	for _, head := range heads {
		for _, kv := range head.KVs {
			switch claim := c.claims[kv.Key]; {
			case claim != nil && (claim.due() > c.now || claim.running+claim.Done.Len() >= schema.JobsIn(kv.Key)):
			case c.dueOf(kv) > 0:
				due = append(due, kv)
			default:
				lanes = append(lanes, kv)
			}
		}
	}
	slices.SortStableFunc(lanes, func(a, b client.KV) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	slices.SortStableFunc(due, func(a, b client.KV) int { return cmp.Compare(c.dueOf(a), c.dueOf(b)) })
	if err := c.firstRunnable(ctx, lanes); err != nil {
		return err
	}
	return c.firstRunnable(ctx, due)
}

func (c *census) dueOf(kv client.KV) int64 {
	if claim := c.claims[kv.Key]; claim != nil {
		return claim.due()
	}
	return schema.DueTime(kv.Key)
}

// firstRunnable lowers Oldest to the first of the items that does not wait for its group. If
// c.head in a row do, the next one stands for all the others.
func (c *census) firstRunnable(ctx context.Context, items []client.KV) error {
	for i, item := range items {
		kv, err := c.reader.Get(ctx, item.Key)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		j := jobOf(kv, c.claims, c.now)
		if j.Jobs() > schema.JobsIn(kv.Key) {
			c.oldChunk = j.Jobs()
		}
		if first := c.groups[j.Group]; first != nil && first != j.claim && i < c.head {
			continue
		}
		c.runnable = append(c.runnable, j)
		if since := time.UnixMilli(max(j.Enqueued, j.Due)); c.Oldest.IsZero() || since.Before(c.Oldest) {
			c.Oldest = since
		}
		break
	}
	return nil
}
