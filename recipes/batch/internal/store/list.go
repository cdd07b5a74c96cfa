package store

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// OpenRefs returns the open batches, each with the revision of its header. It reads no values.
func (s *Store) OpenRefs(ctx context.Context) (map[Ref]client.Revision, error) {
	refs := make(map[Ref]client.Revision)
	for kv, err := range scanKeys(s.client, s.prefix+layout.BatchOpen).KVs(ctx) {
		if err != nil {
			return nil, err
		}
		refs[refIn(kv.Key)] = kv.ModRevision
	}
	return refs, nil
}

// AwaitOpen returns when the set has an open batch, or has had one during the call. It is a wait, which passes its
// transient errors to trouble.
func (s *Store) AwaitOpen(ctx context.Context, trouble func(error)) error {
	prefix := s.prefix + layout.BatchOpen
	readFirst := func(ctx context.Context) (*client.GetResult, error) {
		return s.client.Get(ctx, prefix, client.Prefix(), client.KeysOnly(), client.Limit(1))
	}
	conf := follow.Config{Key: prefix, Range: client.Prefix(), Read: readFirst, Trouble: trouble}
	for u, err := range follow.Held(ctx, s.client, conf, nil) {
		if err != nil || len(u.KVs) > 0 || len(u.Events) > 0 {
			return err
		}
	}
	return retry.Why(ctx)
}

// List yields each batch once, with its counts. The open ones come first, so one that ends meanwhile is not missed.
func (s *Store) List(ctx context.Context) iter.Seq2[Header, error] {
	return func(yield func(Header, error) bool) {
		listed := make(map[string]bool)
		for h, err := range s.listOpen(ctx) {
			if !yield(h, err) || err != nil {
				return
			}
			listed[h.ID] = true
		}
		for kv, err := range scanValues(s.client, s.prefix+layout.BatchEnded).KVs(ctx) {
			var h Header
			if err == nil {
				h, err = decodeHeader(kv)
			}
			if listed[h.ID] {
				continue
			}
			if !yield(h, err) || err != nil {
				return
			}
		}
	}
}

func (s *Store) listOpen(ctx context.Context) iter.Seq2[Header, error] {
	return func(yield func(Header, error) bool) {
		open, err := s.OpenRefs(ctx)
		if err != nil {
			yield(Header{}, err)
			return
		}
		for refs := range slices.Chunk(slices.Sorted(maps.Keys(open)), opsMax/countOps) {
			headers, err := s.countOpen(ctx, refs)
			if err != nil {
				yield(Header{}, err)
				return
			}
			for _, h := range headers {
				if !yield(h, nil) {
					return
				}
			}
		}
	}
}

// countOpen returns those of a few batches that are still open, in one request.
func (s *Store) countOpen(ctx context.Context, refs []Ref) ([]Header, error) {
	var ops []client.Op
	for _, ref := range refs {
		ops = append(ops, s.countReads(ref)...)
	}
	res, epoch, err := s.read(ctx, ops...)
	if err != nil {
		return nil, err
	}
	var headers []Header
	for results := range slices.Chunk(res.Results, countOps) {
		b, err := countedIn(results, epoch)
		switch {
		case errors.Is(err, ErrNotFound):
		case err != nil:
			return nil, err
		case b.IsOpen():
			headers = append(headers, b.Header)
		}
	}
	return headers, nil
}

// Latest returns the n batches that have ended last, the newest first.
func (s *Store) Latest(ctx context.Context, n int) ([]Header, error) {
	res, err := s.client.Get(ctx, s.prefix+layout.BatchEnded, client.Prefix(), client.Descending(client.ByCreateRevision), client.Limit(int64(n)))
	if err != nil {
		return nil, err
	}
	headers := make([]Header, len(res.KVs))
	for i, kv := range res.KVs {
		headers[i], err = decodeHeader(kv)
		if err != nil {
			return nil, err
		}
	}
	return headers, nil
}
