package admin

import (
	"context"
	"iter"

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

// lettersOfTenant yields the dead letters of the filter's tenant in a range. It reads only the keys of the others.
func lettersOfTenant(ctx context.Context, from source, keys store.Range, f Filter) iter.Seq2[client.KV, error] {
	return func(yield func(client.KV, error) bool) {
		var found []client.KV
		flush := func() bool {
			for kv, err := range from.withValues(ctx, found) {
				if !yield(kv, err) || err != nil {
					return false
				}
			}
			found = nil
			return true
		}
		isWanted := f.byJobID()
		for kv, err := range from.reader.Keys(ctx, keys) {
			if err != nil {
				yield(client.KV{}, err)
				return
			}
			if isWanted(kv.Key) {
				found = append(found, kv)
			}
			if len(found) == store.PageSize && !flush() {
				return
			}
		}
		flush()
	}
}

// lineSkipper lets a listing of ready or of delayed jobs skip the other part of each long line with due times. Short
// lines are read whole, because that takes fewer requests.
type lineSkipper struct {
	state  string
	now    int64
	claims map[string]*claim

	line   string // of the last item
	misses int    // its items so far that are in the other part
}

// items is Reader.Items, without some of the items that cannot be in the state.
func (s *lineSkipper) items(ctx context.Context, r *store.Reader, keys store.Range) iter.Seq2[client.KV, error] {
	return func(yield func(client.KV, error) bool) {
		for keys.From < keys.End {
			rest := keys
			keys.From = keys.End
			for kv, err := range r.Items(ctx, rest) {
				if !yield(kv, err) || err != nil {
					return
				}
				if next, skip := s.after(kv.Key); skip {
					keys.From = next
					break
				}
			}
		}
	}
}

// after takes the key of an item that was read. If the listing should skip, it returns where to continue.
func (s *lineSkipper) after(key string) (next string, skip bool) {
	line := schema.LineOf(key)
	if s.state != Ready && s.state != Delayed || !schema.IsDue(line) || stateAt(schema.DueTime(key), s.now) == s.state {
		return "", false
	}
	if line != s.line {
		s.line = line
		s.misses = 0
	}
	s.misses++
	if s.misses < store.PageSize {
		return "", false
	}
	next = store.Below(line).End
	if s.state == Delayed {
		next = futureOfLine(line, s.now)
	}
	for claimed, c := range s.claims { // a claim can put a job into another state than its key does
		if claimed > key && c.state(s.now) == s.state {
			next = min(next, claimed)
		}
	}
	return max(next, key+"\x00"), true
}
