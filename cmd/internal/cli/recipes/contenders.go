package recipes

import (
	"context"
	"iter"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// contendedNames reads contendedPage keys at once without their values, and contendedBatch doubtful ones with them.
const (
	contendedPage  = 5000
	contendedBatch = 32
)

// contendedNames yields the names that have a holder or waiter of one of the recipes under a prefix, in no order and
// possibly more than once. Unlike lock.List it finds every kind of lock, and yields names before the scan has ended.
func contendedNames(ctx context.Context, c *client.Client, prefix string, recipes ...string) iter.Seq2[string, error] {
	scan := paging.Scan{
		From: prefix,
		End:  keyrange.PrefixEnd(prefix),
		Read: paging.Get(c, client.KeysOnly(), client.Limit(contendedPage)),
		Skip: func(last client.KV) string { return layout.BacklogOf(last.Key) },
	}
	return func(yield func(string, error) bool) {
		for page, err := range scan.Pages(ctx) {
			if err != nil {
				yield("", err)
				return
			}
			names, reads := contendersIn(page.KVs, recipes)
			confirmed, err := confirmContenders(ctx, c, page.KVs, reads)
			for _, name := range append(names, confirmed...) {
				if !yield(name, nil) {
					return
				}
			}
			if err != nil {
				yield("", err)
				return
			}
		}
	}
}

// contendersIn returns the contended names in a page without values, and a read for each name that the page leaves in
// doubt.
func contendersIn(page []client.KV, recipes []string) (names []string, reads []client.Op) {
	hasLeases := paging.ShowsLeases(page)
	seen := make(map[string]bool)
	for _, kv := range page {
		c, ok := layout.ParseContender(kv.Key)
		if !ok || seen[c.Name] || !slices.Contains(recipes, c.Recipe) {
			continue
		}
		lease := client.LeaseID(c.Lease)
		mayBeOmitted := !hasLeases && len(lease.String()) >= layout.LeaseDigitsMin
		if kv.Lease != lease && !mayBeOmitted {
			continue
		}
		seen[c.Name] = true
		if mayBeOmitted || layout.Ambiguous(kv.Key) {
			leased := []client.Compare{client.Lease(kv.Key).Equal(lease)}
			reads = append(reads, client.OpTxn(leased, []client.Op{client.OpGet(kv.Key)}, nil))
		} else {
			names = append(names, c.Name)
		}
	}
	return names, reads
}

// confirmContenders runs the reads of contendersIn. With an error, it returns the names that it has confirmed so far.
func confirmContenders(ctx context.Context, c *client.Client, page []client.KV, reads []client.Op) (names []string, _ error) {
	if len(reads) > contendedBatch { // so many are numbered data, unless their page has a lease
		leased, err := paging.AnyLeased(ctx, c, page[0].Key, page[len(page)-1].Key)
		if err != nil || !leased {
			return nil, err
		}
	}
	for batch := range slices.Chunk(reads, contendedBatch) {
		res, err := c.Txn().Then(batch...).Commit(ctx)
		if err != nil {
			return names, err
		}
		for _, read := range res.Results {
			if !read.Txn.Succeeded {
				continue
			}
			for _, kv := range read.Txn.Results[0].Get.KVs {
				if contender, ok := layout.ContenderOf(kv.Key, kv.Value, int64(kv.Lease)); ok {
					names = append(names, contender.Name)
				}
			}
		}
	}
	return names, nil
}
