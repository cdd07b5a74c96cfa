package admin

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file finds the jobs of tenants for a listing.

// hash returns the hash of the filter's tenant, or "" for any. So a prefix of lines continues with it in both cases.
func (f Filter) hash() string {
	if f.Tenant == "" {
		return ""
	}
	return schema.TenantHash(f.Tenant)
}

// byJobID returns a function that reports whether the filter can select a dead letter or a page of the record. It goes by
// the job ID with which their keys end.
func (f Filter) byJobID() func(key string) bool {
	hash := f.hash()
	return func(key string) bool {
		_, _, record, _ := schema.ParseJobID(schema.Record(key))
		return hash == "" || schema.RecordTenant(record) == hash
	}
}

// lineRanges returns the lines of a shard that the keys of the filter's jobs can be in, in ascending order.
func lineRanges(shard int, f Filter) []store.Range {
	withDueTime := store.Below(schema.DueLinesOf(shard) + f.hash())
	if f.State == Delayed {
		return []store.Range{withDueTime}
	}
	return []store.Range{store.Below(schema.ReadyLinesOf(shard) + f.hash()), withDueTime}
}

// siftedKeysMax is the length of a sifter's long pages.
const siftedKeysMax = 2048

// sifter lists a range in which few keys may match a filter: lines with due times for the ready or the delayed jobs, or
// the dead letters for those of a tenant. It reads pages of keys, and only the values of those that can match.
//
// After each page it skips the part of the last line that is in the other state. So its pages are short among long
// lines, and long among short ones.
type sifter struct {
	source
	filter   Filter
	now      int64
	claims   map[string]*claim
	pageKeys int
}

// suits reports whether a range of rangesOf should be sifted.
func (s *sifter) suits(keys store.Range) bool {
	if s.filter.State == Ready || s.filter.State == Delayed {
		return strings.HasPrefix(keys.From, schema.DueLinesOf(schema.ShardOf(keys.From)))
	}
	return s.filter.State == Dead && s.filter.Tenant != ""
}

// items is Reader.Items, without the items whose keys show that they do not match.
func (s *sifter) items(ctx context.Context, keys store.Range) iter.Seq2[client.KV, error] {
	return func(yield func(client.KV, error) bool) {
		canMatch := s.canBeInState
		if s.filter.State == Dead {
			canMatch = s.filter.byJobID()
		}
		for keys.From < keys.End {
			page, err := s.client.Get(ctx, keys.From, client.Range(keys.End), client.KeysOnly(), client.Limit(int64(s.pageKeys)), s.atRevision())
			if err != nil {
				yield(client.KV{}, err)
				return
			}
			keys.From = keys.End
			if page.More {
				keys.From = s.after(page.KVs[len(page.KVs)-1].Key)
				s.pageKeys = lengthAfter(page.KVs)
			}
			found := slices.DeleteFunc(page.KVs, func(kv client.KV) bool { return !canMatch(kv.Key) })
			for kv, err := range s.withValues(ctx, found) {
				if !yield(kv, err) || err != nil {
					return
				}
			}
		}
	}
}

// canBeInState reports whether an item's key or its claim has the filter's state.
func (s *sifter) canBeInState(key string) bool {
	c := s.claims[key]
	return stateAt(schema.DueTime(key), s.now) == s.filter.State || c != nil && c.state(s.now) == s.filter.State
}

// after returns where to continue after the last key of a page.
func (s *sifter) after(key string) string {
	line := schema.LineOf(key)
	if line == "" || stateAt(schema.DueTime(key), s.now) == s.filter.State {
		return key + "\x00"
	}
	next := store.Below(line).End
	if s.filter.State == Delayed {
		next = futureOfLine(line, s.now)
	}
	for claimed, c := range s.claims { // a claim can put a job into another state than its key does
		if claimed > key && c.state(s.now) == s.filter.State {
			next = min(next, claimed)
		}
	}
	return next
}

// lengthAfter returns the length of the page that follows a full one.
func lengthAfter(page []client.KV) int {
	tail := page[max(0, len(page)-store.PageSize):]
	if line := schema.LineOf(tail[0].Key); line != "" && line == schema.LineOf(tail[len(tail)-1].Key) {
		return store.PageSize
	}
	return siftedKeysMax
}
