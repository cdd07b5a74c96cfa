package store

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

const (
	// PageSize is how many keys are read at once with their values.
	PageSize = 128
	// keysPageSize is how many are read at once without.
	keysPageSize = 2048
)

// Range is the keys from From up to, but without, End.
type Range struct{ From, End string }

// Below returns the range of the keys with a prefix.
func Below(prefix string) Range { return Range{prefix, keyrange.PrefixEnd(prefix)} }

// Only returns the range of one key.
func Only(key string) Range { return Range{key, key + "\x00"} }

// Reader reads a queue's keys in pages. It is not safe for concurrent use.
type Reader struct {
	// Revision is that of a snapshot, from its first read on. Otherwise it is zero, which means the present.
	Revision client.Revision
	// LastRevision is the store's revision at the last read.
	LastRevision client.Revision

	client   *client.Client
	snapshot bool
	pager    *paging.Pager // of Items
}

// Snapshot returns a reader whose reads are all at the revision of the first. They can fail with client.ErrCompacted.
func (s *Store) Snapshot() *Reader { return &Reader{client: s.Client, snapshot: true} }

// SnapshotAt is Snapshot for a revision that is known.
func (s *Store) SnapshotAt(rev client.Revision) *Reader {
	return &Reader{Revision: rev, client: s.Client, snapshot: true}
}

// Latest returns a reader of the present.
func (s *Store) Latest() *Reader { return &Reader{client: s.Client} }

func (r *Reader) read(ctx context.Context, keys Range, opts ...client.GetOption) (*client.GetResult, error) {
	opts = append(slices.Clip(opts), client.AtRevision(r.Revision))
	res, err := sharedread.Get(ctx, r.client, sharedread.Range(keys.From, keys.End, opts...))
	if err != nil {
		return nil, err
	}
	r.LastRevision = res.Revision
	if r.snapshot && r.Revision == 0 {
		r.Revision = res.Revision
	}
	return res, nil
}

// Get reads one key, or returns ErrNotFound.
func (r *Reader) Get(ctx context.Context, key string) (client.KV, error) {
	for kv, err := range r.Values(ctx, Only(key)) {
		return kv, err
	}
	return client.KV{}, ErrNotFound
}

// Values yields the keys of a range with their values, which must be small.
func (r *Reader) Values(ctx context.Context, keys Range) iter.Seq2[client.KV, error] {
	return r.scan(ctx, keys, client.Limit(PageSize))
}

// Pages is Values with pages of another length.
func (r *Reader) Pages(ctx context.Context, keys Range, length int64) iter.Seq2[client.KV, error] {
	return r.scan(ctx, keys, client.Limit(length))
}

// Items is Values for jobs and dead letters. Their pages are limited in bytes.
func (r *Reader) Items(ctx context.Context, keys Range) iter.Seq2[client.KV, error] {
	if r.pager == nil {
		r.pager = paging.NewPager(PageSize)
	}
	return paging.Scan{From: keys.From, End: keys.End, Read: r.readItems}.KVs(ctx)
}

// readItems reads a page whose length the pager chooses.
func (r *Reader) readItems(ctx context.Context, req paging.Request) (page *client.GetResult, err error) {
	_, err = r.pager.Read(ctx, func(limit int) ([]client.KV, error) {
		page, err = r.read(ctx, Range{req.From, req.End}, client.Limit(int64(limit)))
		if err != nil {
			return nil, err
		}
		return page.KVs, nil
	})
	return page, err
}

// Keys yields the keys of a range without their values.
func (r *Reader) Keys(ctx context.Context, keys Range) iter.Seq2[client.KV, error] {
	return r.scan(ctx, keys, client.Limit(keysPageSize), client.KeysOnly())
}

// scan yields the keys of a range. The Reader sets the revision, because a snapshot spans several scans.
func (r *Reader) scan(ctx context.Context, keys Range, opts ...client.GetOption) iter.Seq2[client.KV, error] {
	read := func(ctx context.Context, req paging.Request) (*client.GetResult, error) {
		return r.read(ctx, Range{req.From, req.End}, opts...)
	}
	return paging.Scan{From: keys.From, End: keys.End, Read: read}.KVs(ctx)
}

// Count counts the keys of a range.
func (r *Reader) Count(ctx context.Context, keys Range) (int, error) {
	res, err := r.read(ctx, keys, client.CountOnly())
	if err != nil {
		return 0, err
	}
	return int(res.Count), nil
}

// CountJobs counts the jobs of a range of items that may be chunks. A chunk counts in full until its last job has ended.
// An item with a due time or a tenant is one job, so when a page ends among those, their rest is counted and not listed.
func (r *Reader) CountJobs(ctx context.Context, keys Range) (jobs int, _ error) {
	for limit := int64(keysPageSize); keys.From < keys.End; {
		page, err := r.read(ctx, keys, client.Limit(limit), client.KeysOnly())
		if err != nil {
			return 0, err
		}
		for _, kv := range page.KVs {
			jobs += schema.JobsIn(kv.Key)
		}
		if !page.More {
			break
		}
		last := page.KVs[len(page.KVs)-1].Key
		keys.From = last + "\x00"
		limit = keysPageSize
		end, single := endOfSingleJobs(last)
		if !single {
			continue
		}
		rest := Range{From: keys.From, End: min(keys.End, end)}
		n, err := r.Count(ctx, rest)
		if err != nil {
			return 0, err
		}
		jobs += n
		keys.From = rest.End
		if n >= keysPageSize { // the request that was saved pays for a short first page of the next shard
			limit = PageSize
		}
	}
	return jobs, nil
}

// endOfSingleJobs returns up to where the items that follow a key cannot be chunks. It reports false for a key in a lane.
func endOfSingleJobs(key string) (end string, ok bool) {
	shard := schema.ShardOf(key)
	if schema.LineOf(key) != "" { // the lines are the last keys of a shard
		return keyrange.PrefixEnd(schema.ItemsOf(shard)), true
	}
	due := schema.DueOf(shard)
	return keyrange.PrefixEnd(due), strings.HasPrefix(key, due)
}
