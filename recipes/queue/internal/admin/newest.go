package admin

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// newestPageMax limits the keys of one response of newest.
const newestPageMax = 32 << 10

// Newest yields the dead letters, the last one buried first, from a cursor of its own on.
func (a *Admin) Newest(ctx context.Context, after string) iter.Seq2[Job, error] {
	return func(yield func(Job, error) bool) {
		for kv, err := range a.newest(ctx, schema.DeadPrefix, Filter{After: after}) {
			var j Job
			if err == nil {
				j = jobOf(kv, nil, 0)
				j.cursor = burialOf(kv)
			}
			if !yield(j, err) {
				return
			}
		}
	}
}

// newest yields the keys below a prefix, the last one created first, from a cursor of burialOf on. Of the filter,
// it applies only the cursor and the tenant.
func (a *Admin) newest(ctx context.Context, prefix string, f Filter) iter.Seq2[client.KV, error] {
	after := f.After
	isWanted := f.byJobID()
	return func(yield func(client.KV, error) bool) {
		rev, ok := revisionIn(after)
		if !ok && after != "" {
			yield(client.KV{}, fmt.Errorf("%w: %q is not a cursor of this listing", store.ErrOption, after))
			return
		}
		// Each request sorts all keys, so the pages grow, and the first one is to cover the filter's limit.
		first := max(store.PageSize, 2*min(int64(f.Limit), newestPageMax/2))
		for limit := first; ; limit = min(4*limit, newestPageMax) {
			keys, next, err := a.newestKeys(ctx, prefix, rev, limit)
			if err != nil {
				yield(client.KV{}, err)
				return
			}
			keys = slices.DeleteFunc(keys, func(kv client.KV) bool {
				return !isWanted(kv.Key) || after != "" && burialOf(kv) >= after
			})
			for kv, err := range a.withValues(ctx, keys) {
				if !yield(kv, err) || err != nil {
					return
				}
			}
			if next == 0 {
				return
			}
			rev = next
		}
	}
}

// newestKeys returns the last keys that were created up to a revision, or up to now if that is 0, without their values.
// It returns all keys of a revision or none. next is the revision at which to continue, or 0 at the end.
func (a *Admin) newestKeys(ctx context.Context, prefix string, rev client.Revision, limit int64) (keys []client.KV, next client.Revision, _ error) {
	res, err := a.store.Client.Get(ctx, prefix, client.Prefix(), client.KeysOnly(), client.Limit(limit),
		client.Descending(client.ByCreateRevision), client.MaxCreateRevision(rev))
	if err != nil {
		return nil, 0, err
	}
	keys = res.KVs
	if res.More { // the response may lack keys of its last revision
		next = keys[len(keys)-1].CreateRevision
		keys = slices.DeleteFunc(keys, func(kv client.KV) bool { return kv.CreateRevision == next })
	}
	slices.SortFunc(keys, func(a, b client.KV) int { return byBurial(b, a) })
	return keys, next, nil
}

// revisionIn returns the revision with which a cursor of burialOf begins. ok is false for any other text.
func revisionIn(cursor string) (_ client.Revision, ok bool) {
	hex, _, _ := strings.Cut(cursor, "/")
	rev, err := strconv.ParseUint(hex, 16, 63)
	if err != nil {
		return 0, false
	}
	return client.Revision(rev), true
}

// byBurial orders dead letters by their deaths. burialOf returns a text with the same order.
func byBurial(a, b client.KV) int {
	return cmp.Or(cmp.Compare(a.CreateRevision, b.CreateRevision), cmp.Compare(a.Key, b.Key))
}

func burialOf(kv client.KV) string { return schema.Bound(int64(kv.CreateRevision)) + "/" + kv.Key }

// withValues yields the keys again with their values, except those that are gone or were created again.
func (a *Admin) withValues(ctx context.Context, keys []client.KV) iter.Seq2[client.KV, error] {
	return latestOf(a.store).withValues(ctx, keys)
}

// withValues is [Admin.withValues] at the source's revision.
func (s source) withValues(ctx context.Context, keys []client.KV) iter.Seq2[client.KV, error] {
	return s.reloaded(ctx, keys, func(given, now client.KV) bool { return now.CreateRevision == given.CreateRevision })
}

// reloaded yields the keys that keep accepts, with their values. A key that is gone is passed to keep as the zero KV.
func (s source) reloaded(ctx context.Context, keys []client.KV, keep func(given, now client.KV) bool) iter.Seq2[client.KV, error] {
	return func(yield func(client.KV, error) bool) {
		for pager, left := paging.NewPager(itemsPerTxn), keys; len(left) > 0; {
			found, err := pager.Read(ctx, func(limit int) ([]client.KV, error) { return s.reread(ctx, left[:min(limit, len(left))]) })
			if err != nil {
				yield(client.KV{}, err)
				return
			}
			for i, kv := range found {
				if keep(left[i], kv) && !yield(kv, nil) {
					return
				}
			}
			left = left[len(found):]
		}
	}
}

// reread returns each key with its value, or the zero KV if it is gone.
func (s source) reread(ctx context.Context, keys []client.KV) ([]client.KV, error) {
	found, err := getAll(ctx, s.client, len(keys), func(i int) client.Op { return client.OpGet(keys[i].Key, s.atRevision()) })
	if err != nil {
		return nil, err
	}
	kvs := make([]client.KV, len(keys))
	for i, res := range found {
		if len(res.KVs) > 0 {
			kvs[i] = res.KVs[0]
		}
	}
	return kvs, nil
}
