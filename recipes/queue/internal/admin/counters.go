package admin

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// reportsMax limits how many of the workers' reports readCounters reads.
const reportsMax = 1024

// counters describe a queue's failed, moved, expired and finished jobs.
type counters struct {
	failed, moved, expired int64           // since the queue was created
	lastFailure            client.Revision // at which a failed attempt was last counted
	recent                 store.Report    // the sum of the workers' reports of their recent attempts
	dead                   int             // the dead letters that exist now
	finished               int             // the pages in the record of finished jobs
}

// readCounters reads the stored counters and the workers' reports, and counts the dead letters and the record's pages.
func readCounters(ctx context.Context, v *view) (counters, error) {
	var c counters
	var reports []store.Report
	// The keys of the reports follow the keys of the counters, so one scan reads both.
	keys := store.Range{From: schema.FailedPrefix, End: keyrange.PrefixEnd(schema.TallyPrefix)}
	for kv, err := range v.reader.Values(ctx, keys) {
		if err != nil {
			return counters{}, err
		}
		switch {
		case strings.HasPrefix(kv.Key, schema.FailedPrefix):
			c.failed += schema.Counted(kv.Key, kv.Version)
			c.lastFailure = max(c.lastFailure, kv.ModRevision)
		case strings.HasPrefix(kv.Key, schema.MovedPrefix):
			c.moved += schema.Counted(kv.Key, kv.Version)
		case strings.HasPrefix(kv.Key, schema.ExpiredPrefix):
			c.expired += schema.Counted(kv.Key, kv.Version)
		default:
			var report store.Report
			err := json.Unmarshal(kv.Value, &report)
			if err == nil { // a value that is not a report is skipped
				reports = append(reports, report)
			}
		}
		if len(reports) == reportsMax {
			break
		}
	}
	c.recent = store.Merge(reports)

	dead, err := countDead(ctx, v)
	if err != nil {
		return counters{}, err
	}
	c.dead = dead

	if v.fleet.keep.On() {
		c.finished, err = v.reader.Count(ctx, store.Below(schema.FinishedPrefix))
		if err != nil {
			return counters{}, err
		}
	}
	return c, nil
}

// countDead counts the dead letters, unless the view has their number.
func countDead(ctx context.Context, v *view) (int, error) {
	if v.dead != nil {
		return *v.dead, nil
	}
	return v.reader.Count(ctx, store.Below(schema.DeadPrefix))
}
