package store

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file keeps the record of finished jobs within its count and its share of the quota. Leases enforce the age.

const (
	// The record is trimmed when it exceeds its limit by 1/trimSlack, because the server sorts all its keys for that.
	trimSlack = 8
	// trimKeysMax limits the keys of one sorted read.
	trimKeysMax   = 16 << 10
	deletesPerTxn = 120
	// A record takes about 1/quotaShare of the smallest quota at most, judged by the size of samplePages pages.
	quotaShare  = 16
	samplePages = 32
)

// TrimRecord deletes the oldest pages of a record that is too large, and reports whether it was. If a quota has no room for
// more pages, it deletes at least the older half.
func (s *Store) TrimRecord(ctx context.Context, keep schema.Keep) (trimmed bool, _ error) {
	pages, err := s.Latest().Count(ctx, Below(schema.FinishedPrefix))
	if err != nil || pages == 0 {
		return false, err
	}
	limit := keep.Jobs
	if !s.MeasureRecord(ctx, 0) {
		s.Log.Warn("the record of finished jobs is being deleted, since 70 % of a quota are in use; raise the quota or delete data")
		limit = min(limit, pages/2)
	}
	fitting, err := s.pagesWithinShare(ctx, pages)
	if err != nil {
		return false, err
	}
	limit = min(limit, fitting)
	if pages <= limit+limit/trimSlack {
		return false, nil
	}
	return true, s.deleteOldestPages(ctx, pages, limit)
}

// ReportUntrimmed logs an error of TrimRecord.
func (s *Store) ReportUntrimmed(err error) {
	s.Subject().Trouble("cannot trim the record of finished jobs", err, "prefix", s.Client.Prefix()+schema.FinishedPrefix)
}

// pagesWithinShare estimates how many of the record's pages fit into its share of the smallest quota.
func (s *Store) pagesWithinShare(ctx context.Context, pages int) (int, error) {
	quota, known := s.space.Smallest(ctx)
	share := quota.Limit / quotaShare
	if !known || int64(pages)*(schema.PageBytesMax+schema.JobOverhead) <= share {
		return pages, nil
	}
	sample, err := s.Client.Get(ctx, schema.FinishedPrefix, client.Prefix(), client.Limit(samplePages))
	if err != nil || len(sample.KVs) == 0 {
		return pages, err
	}
	bytes := 0
	for _, kv := range sample.KVs {
		bytes += len(s.Client.Prefix()) + len(kv.Key) + len(kv.Value) + schema.JobOverhead
	}
	average := int64(bytes / len(sample.KVs))
	return int(min(int64(pages), share/average)), nil
}

// deleteOldestPages deletes all but the newest limit pages, of a record that had so many pages a moment ago.
func (s *Store) deleteOldestPages(ctx context.Context, pages, limit int) error {
	for left := pages - limit; left > 0; left -= trimKeysMax {
		oldest, err := s.Client.Get(ctx, schema.FinishedPrefix, client.Prefix(), client.KeysOnly(),
			client.Ascending(client.ByCreateRevision), client.Limit(int64(min(left, trimKeysMax))))
		if err != nil {
			return err
		}
		excess := int(oldest.Count) - limit // others may have trimmed meanwhile
		if excess <= 0 {
			return nil
		}
		if err := s.deleteKeys(ctx, oldest.KVs[:min(excess, len(oldest.KVs))]); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) deleteKeys(ctx context.Context, keys []client.KV) error {
	for batch := range slices.Chunk(keys, deletesPerTxn) {
		txn := s.Client.Txn()
		for _, kv := range batch {
			txn.Then(client.OpDelete(kv.Key))
		}
		if _, err := txn.Commit(ctx); err != nil {
			return err
		}
	}
	return nil
}
