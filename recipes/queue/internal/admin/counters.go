package admin

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// readCounters reads the counters and the tallies, whose keys are adjacent.
func (c *census) readCounters(ctx context.Context) error {
	var reports []store.Report
	for kv, err := range c.reader.Values(ctx, store.Range{From: schema.FailedPrefix, End: keyrange.PrefixEnd(schema.TallyPrefix)}) {
		var r store.Report
		switch n := schema.Counted(kv.Key, kv.Version); {
		case err != nil:
			return err
		case strings.HasPrefix(kv.Key, schema.FailedPrefix):
			c.Failed += n
			c.lastFailure = max(c.lastFailure, kv.ModRevision)
		case strings.HasPrefix(kv.Key, schema.MovedPrefix):
			c.Moved += n
		case strings.HasPrefix(kv.Key, schema.ExpiredPrefix):
			c.Expired += n
		case json.Unmarshal(kv.Value, &r) == nil:
			reports = append(reports, r)
		}
		if len(reports) == reportsMax {
			break
		}
	}
	c.Recent = store.Merge(reports)
	return nil
}
