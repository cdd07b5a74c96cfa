package admin

import (
	"context"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file reads the keys of items for Stats. That takes a few ranges in each shard, most of which are empty in a short
// queue. So a queue with no more items than ranges is listed in one read, and the ranges are cut from that listing.

// rangesBesideLanes counts a shard's ranges of due and of delayed items.
const rangesBesideLanes = 2

// keyList is the sorted keys of all items, without their values.
type keyList struct{ keys []client.KV }

// keysRead asks for the number of the items in a range, and for the keys of the first ones.
type keysRead struct {
	keys  store.Range
	limit int // 0 for no keys
}

// listFewItems sets v.listing if the queue is known to be short.
func (v *view) listFewItems(ctx context.Context) error {
	config := v.fleet.config
	if v.items == nil || *v.items > config.Shards*(config.Lanes+rangesBesideLanes) {
		return nil
	}
	v.listing = &keyList{}
	if *v.items == 0 {
		return nil
	}
	for kv, err := range v.reader.Keys(ctx, store.Below(schema.ItemPrefix)) {
		if err != nil {
			return err
		}
		v.listing.keys = append(v.listing.keys, kv)
	}
	return nil
}

// readItemKeys returns a page for each of the wanted reads.
func (v *view) readItemKeys(ctx context.Context, wanted []keysRead) ([]*client.GetResult, error) {
	if v.listing != nil {
		pages := make([]*client.GetResult, len(wanted))
		for i, w := range wanted {
			pages[i] = v.listing.page(w)
		}
		return pages, nil
	}
	reads := make([]sharedread.Read, len(wanted))
	for i, w := range wanted {
		if w.limit > 0 {
			reads[i] = v.firstKeys(w.keys, w.limit)
		} else {
			reads[i] = sharedread.Range(w.keys.From, w.keys.End, client.CountOnly(), v.atRevision())
		}
	}
	return sharedread.All(ctx, v.client, reads...)
}

// readLikelyFirst is readItemKeys for several lists of disjoint ranges, the most likely to have items first. Once it has
// found all items, the pages of the remaining lists are empty without a read.
func (v *view) readLikelyFirst(ctx context.Context, lists ...[]keysRead) (pages []*client.GetResult, _ error) {
	if v.items == nil || v.fleet.config.HasTenants() {
		return v.readItemKeys(ctx, slices.Concat(lists...))
	}
	found := 0
	for _, wanted := range lists {
		if found >= *v.items {
			for range wanted {
				pages = append(pages, &client.GetResult{})
			}
			continue
		}
		more, err := v.readItemKeys(ctx, wanted)
		if err != nil {
			return nil, err
		}
		for _, page := range more {
			found += int(page.Count)
		}
		pages = append(pages, more...)
	}
	return pages, nil
}

// page returns what the cluster would.
func (l *keyList) page(w keysRead) *client.GetResult {
	keys := l.keys[l.search(w.keys.From):l.search(w.keys.End)]
	n := min(len(keys), w.limit)
	return &client.GetResult{KVs: keys[:n], Count: int64(len(keys)), More: 0 < n && n < len(keys)}
}

// search returns the index of the first key that is not below key.
func (l *keyList) search(key string) int {
	i, _ := slices.BinarySearchFunc(l.keys, key, func(kv client.KV, key string) int { return strings.Compare(kv.Key, key) })
	return i
}
