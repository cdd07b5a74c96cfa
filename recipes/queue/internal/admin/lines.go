package admin

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file counts the items of tenants exactly, as if none were claimed. The reads grow with the lines, and not with their
// items. Package schema describes lines, and linesample.go has the estimate.

// lineHeadKeys is how many keys of unclaimed items are read from the start of a line. A line is sorted by the revisions
// that the producers had seen, so its oldest item need not be the very first.
const lineHeadKeys = 4

// searchKeysMax limits the keys that one read of a search for lines returns.
const searchKeysMax = 256

// tenantItems describes the items of all tenants. Each is one job.
type tenantItems struct {
	lines          []*line // all of them, or a sample
	ready, delayed int     // in all lines
	estimated      bool    // the sum of ready and delayed was divided by the sample
}

// line is what is known of the items of one tenant and priority in one shard, either with or without due times.
type line struct {
	prefix         string
	ready, delayed int
	firstReady     []client.KV // without values
	firstDelayed   []client.KV // without values
}

func (l *line) tenant() string { return schema.TenantOf(l.prefix) }

// linesOf returns the lines of some sorted keys, as if they had no other items.
func linesOf(keys []client.KV, now int64) (lines []*line) {
	var l *line
	for _, kv := range keys {
		prefix := schema.LineOf(kv.Key)
		if prefix == "" {
			continue
		}
		if l == nil || l.prefix != prefix {
			l = &line{prefix: prefix}
			lines = append(lines, l)
		}
		if schema.DueTime(kv.Key) > now {
			l.delayed++
			l.firstDelayed = append(l.firstDelayed, kv)
		} else {
			l.ready++
			l.firstReady = append(l.firstReady, kv)
		}
	}
	return lines
}

// readViewWithLines is readView, and also counts all lines.
func readViewWithLines(ctx context.Context, from source) (*view, error) {
	v, err := readView(ctx, from)
	if err != nil {
		return nil, err
	}
	if err := v.listFewItems(ctx); err != nil {
		return nil, err
	}
	if !v.fleet.config.HasTenants() {
		return v, nil
	}
	lines, cut, err := searchLines(ctx, v)
	if err != nil {
		return nil, err
	}
	var reads batch
	claims := claimsByLine(v)
	for _, l := range cut {
		l.addCount(&reads, v, claims[l.prefix])
	}
	for _, l := range lines {
		if v.holds.dependsOnBucket(l.tenant()) {
			v.holds.addBucket(&reads, l.tenant(), v.atRevision())
		}
	}
	if err := reads.send(ctx, v.client); err != nil {
		return nil, err
	}
	v.tenants.lines = lines
	for _, l := range lines {
		v.tenants.ready += l.ready
		v.tenants.delayed += l.delayed
	}
	return v, nil
}

// searchLines returns the lines of all shards. cut are those of them in which a page has ended, and which must still be
// counted. The more lines a page has, the longer are the next pages, so that short lines take few reads.
func searchLines(ctx context.Context, v *view) (lines, cut []*line, _ error) {
	if v.listing != nil {
		return linesOf(v.listing.keys, v.now), nil, nil
	}
	var search []schema.Op
	for _, shard := range v.fleet.config.All() {
		search = append(search, schema.SearchLines(shard)...)
	}
	for len(search) > 0 {
		var reads batch
		var next []schema.Op
		for _, op := range search {
			reads.add(v.firstKeys(store.Range{From: op.Key, End: op.End}, int(op.Limit)), func(page *client.GetResult) {
				found := linesOf(page.KVs, v.now)
				lines = append(lines, found...)
				if page.More && len(found) > 0 {
					cut = append(cut, found[len(found)-1])
				}
				_, rest := schema.FoundLines(op, store.KVs(page.KVs))
				for _, read := range rest {
					read.Limit = min(read.Limit*int64(len(found)), searchKeysMax)
					next = append(next, read)
				}
			})
		}
		if err := reads.send(ctx, v.client); err != nil {
			return nil, nil, err
		}
		search = next
	}
	return lines, cut, nil
}

// claimsByLine counts the claims of each line.
func claimsByLine(v *view) map[string]int {
	claims := make(map[string]int)
	for key := range v.claims {
		claims[schema.LineOf(key)]++
	}
	return claims
}

// readsPerLine is the most reads that addCount adds.
const readsPerLine = 2

// addCount adds the reads that complete the line to a batch. claims is how many of its items are claimed.
func (l *line) addCount(b *batch, v *view, claims int) {
	ready := store.Below(l.prefix)
	if schema.IsDue(l.prefix) {
		delayed := store.Range{From: futureOfLine(l.prefix, v.now), End: ready.End}
		ready.End = delayed.From
		b.add(v.firstKeys(delayed, 1), func(page *client.GetResult) {
			l.delayed = int(page.Count)
			l.firstDelayed = page.KVs
		})
	}
	b.add(v.firstKeys(ready, lineHeadKeys+claims), func(page *client.GetResult) {
		l.ready = int(page.Count)
		l.firstReady = page.KVs
	})
}

// futureOfLine returns where the items of a line with due times begin that are due after now.
func futureOfLine(prefix string, now int64) string { return prefix + schema.Bound(now+1) }

// oldestItems are the items that have waited longest: one without a due time, and one with it. Either can be zero. The
// keys order the items within each of these classes, but not across them.
type oldestItems struct{ withoutDueTime, withDueTime client.KV }

// consider takes the first items of a line into account.
func (o *oldestItems) consider(v *view, l *line) {
	for _, kv := range l.firstReady {
		if c := v.claims[kv.Key]; c != nil && !c.hasWaitingJob(v.now) {
			continue
		}
		if due := v.dueOf(kv.Key); due > 0 {
			if o.withDueTime.Key == "" || due < v.dueOf(o.withDueTime.Key) {
				o.withDueTime = kv
			}
		} else if o.withoutDueTime.Key == "" || kv.CreateRevision < o.withoutDueTime.CreateRevision {
			o.withoutDueTime = kv
		}
	}
}

// list returns the items that are not zero.
func (o *oldestItems) list() (items []client.KV) {
	for _, kv := range []client.KV{o.withoutDueTime, o.withDueTime} {
		if kv.Key != "" {
			items = append(items, kv)
		}
	}
	return items
}
