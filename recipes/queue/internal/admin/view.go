package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// readClaims reads the journals, and drops the entries whose items have ended.
func (c *census) readClaims(ctx context.Context) (err error) {
	if c.claims, err = readClaims(ctx, c.reader, schema.ClaimPrefix); err != nil {
		return err
	}
	keys := slices.Collect(maps.Keys(c.claims))
	found, err := c.getAll(ctx, len(keys), func(i int, at client.GetOption) client.Op { return client.OpGet(keys[i], client.KeysOnly(), at) })
	for i, res := range found {
		if len(res.KVs) == 0 || int64(res.KVs[0].CreateRevision) != c.claims[keys[i]].Create {
			delete(c.claims, keys[i])
		}
	}
	return err
}

// getAll executes n reads in few transactions. get makes each of them, at the census's revision.
func (c *census) getAll(ctx context.Context, n int, get func(i int, at client.GetOption) client.Op) ([]*client.GetResult, error) {
	at := client.AtRevision(c.reader.Revision)
	return getAll(ctx, c.client, n, func(i int) client.Op { return get(i, at) })
}

// countClaims corrects what countItems makes of the keys of claimed items.
func (c *census) countClaims() {
	slots := make(map[string]int)
	for _, w := range c.Workers {
		slots[w.ID] = w.Concurrency
	}
	bucket := func(due int64) *int {
		if due > c.now {
			return &c.Delayed
		}
		return &c.Ready
	}
	c.groups = make(map[string]*claim)
	for _, claim := range slices.SortedFunc(maps.Values(c.claims), byAge) {
		if claim.Group != "" && c.groups[claim.Group] == nil {
			c.groups[claim.Group] = claim
		}
		left := max(1, schema.JobsIn(claim.Key)-claim.Done.Len())
		if worker := schema.Record(claim.journal); claim.state(c.now) == Running {
			claim.running = min(left, slots[worker])
			slots[worker] -= claim.running
		}
		*bucket(schema.DueTime(claim.Key)) -= left + claim.Done.Len()
		*bucket(claim.due()) += left - claim.running
		c.Running += claim.running
	}
}

func byAge(a, b *claim) int {
	return cmp.Or(cmp.Compare(a.Create, b.Create), strings.Compare(a.Key, b.Key))
}
