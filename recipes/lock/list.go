package lock

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// List reads listPage keys at once without their values, and listBatch contenders at once with them.
const (
	listPage  = 10_000
	listBatch = 64
)

// List yields all held locks under a prefix, sorted by name, at one revision. Elections have the same keys and are
// listed too, without their helper keys. It scans the names of all keys under the prefix, and keeps only the
// contenders. One that leaves during the scan may be omitted. It is a request for each page.
//
// Errors include [client.ErrCompacted] if the revision is compacted during the scan.
func List(ctx context.Context, c *client.Client, prefix string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		queues, rev, err := list(ctx, c, prefix)
		if err != nil {
			yield(Info{}, fmt.Errorf("list locks below %q: %w", prefix, err))
			return
		}
		for _, name := range slices.Sorted(maps.Keys(queues)) {
			q := queues[name]
			slices.SortFunc(q, func(a, b Contender) int { return cmp.Compare(a.Token, b.Token) })
			holders, waiters := splitQueue(q)
			if !yield(Info{Name: name, Revision: rev, Holders: holders, Waiters: waiters}, nil) {
				return
			}
		}
	}
}

// list reads all contenders below a prefix, page by page.
func list(ctx context.Context, c *client.Client, prefix string) (map[string][]Contender, client.Revision, error) {
	scan := paging.Scan{
		From:     prefix,
		End:      keyrange.PrefixEnd(prefix),
		Snapshot: true,
		Read:     paging.Get(c, client.KeysOnly(), client.Limit(listPage)),
	}
	queues := make(map[string][]Contender)
	var rev client.Revision
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, 0, err
		}
		rev = page.Revision
		keys, err := candidates(ctx, c, page.KVs)
		if err != nil {
			return nil, 0, err
		}
		for batch := range slices.Chunk(keys, listBatch) {
			var reads []client.Op
			for _, key := range batch {
				reads = append(reads, client.OpGet(key, client.AtRevision(rev)))
			}
			res, err := c.Txn().Then(reads...).Commit(ctx)
			if err != nil {
				return nil, 0, err
			}
			for _, read := range res.Results {
				for _, kv := range read.Get.KVs {
					if name, c, ok := listed(kv); ok {
						queues[name] = append(queues[name], c)
					}
				}
			}
		}
	}
	return queues, rev, nil
}

// candidates returns the keys of a page without values that may be contenders: those that end with their lease. If the
// page shows no leases, each key that ends with a hexadecimal number may be one.
func candidates(ctx context.Context, c *client.Client, page []client.KV) (keys []string, err error) {
	hasLeases := paging.ShowsLeases(page)
	for _, kv := range page {
		named, ok := layout.ParseContender(kv.Key)
		if ok && named.Recipe == layout.Exclusive && (!hasLeases || int64(kv.Lease) == named.Lease) {
			keys = append(keys, kv.Key)
		}
	}
	if hasLeases || len(keys) <= listBatch {
		return keys, nil
	}
	// Many such keys are numbered data, unless their range has a lease.
	leased, err := paging.AnyLeased(ctx, c, keys[0], keys[len(keys)-1])
	if err != nil || !leased {
		return nil, err
	}
	return keys, nil
}

// listed returns the lock of which one of the candidates is a contender, if it is one.
func listed(kv client.KV) (name string, c Contender, ok bool) {
	named, ok := layout.ContenderOf(kv.Key, kv.Value, int64(kv.Lease))
	if !ok || layout.CheckLockName(ErrName, named.Name) != nil {
		return "", Contender{}, false
	}
	return named.Name, contenderOf(kv), true
}
