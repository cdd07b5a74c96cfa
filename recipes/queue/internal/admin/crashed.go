package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// findCrashed sets Crashes and CrashedJob. An adoption counts a crash in the claim; a retry or the split of a chunk
// moves earlier ones to the item. So a job that goes on crashing workers has a claim with a crash.
func (c *census) findCrashed(ctx context.Context) error {
	if c.keysOnly {
		return nil
	}
	crashed := slices.DeleteFunc(slices.Collect(maps.Values(c.claims)), func(c *claim) bool { return c.Crashes == 0 })
	slices.SortFunc(crashed, func(a, b *claim) int { return cmp.Or(cmp.Compare(b.Crashes, a.Crashes), strings.Compare(a.Key, b.Key)) })
	for _, claim := range crashed[:min(len(crashed), crashedMax)] {
		kv, err := c.reader.Get(ctx, claim.Key)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		j := jobOf(kv, c.claims, c.now)
		if j.Crashes <= c.Crashes {
			continue
		}
		c.Crashes, c.CrashedJob = j.Crashes, j.Job
		for part := range j.Chunk {
			if !j.ended().Has(part) {
				c.CrashedJob = schema.PartID(j.Job, part)
				break
			}
		}
	}
	return nil
}
