package leasedkey

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
)

const (
	// pageFirst keys are read to find the one to wait for; if all of them are
	// nested, pageFactor times as many are.
	pageFirst  = 4
	pageFactor = 8
)

// OpOlder reads the newest keys below a prefix that are older than the claim's,
// for [Older]. The token is that of [Rule.Reads]. It reads these few keys
// with their values, so that a waiter needs no second request to see their leases.
func OpOlder(prefix string, token client.Revision) client.Op {
	limit := int64(pageFirst)
	if token == 0 {
		limit++ // our own is among them
	}
	return client.OpGet(prefix, before(token, limit)...)
}

func before(token client.Revision, limit int64) []client.GetOption {
	opts := []client.GetOption{
		client.Prefix(), client.Descending(client.ByCreateRevision), client.Limit(limit),
	}
	if token != 0 {
		opts = append(opts, client.MaxCreateRevision(token-1))
	}
	return opts
}

// Older returns the newest contender that is older than the claim's, given
// what OpOlder has read; nil when there is none. Nested keys are skipped; if they
// fill the page, a larger one of the same revision is read.
//
// Errors: [*ForeignError], client.ErrCompacted, and those of Get.
func Older(ctx context.Context, c *Claim, prefix string, v View, page *client.GetResult) (*client.KV, error) {
	for limit := int64(pageFirst); ; {
		kv, err := FirstContender(ctx, c, prefix, page.KVs, v)
		if err != nil || kv != nil || !page.More {
			return kv, err
		}
		limit *= pageFactor
		opts := append(before(v.Token, limit), client.KeysOnly(), client.AtRevision(v.Revision))
		page, err = c.Get(ctx, prefix, opts...)
		if err != nil {
			return nil, err
		}
	}
}

// FirstContender returns the first contender among kvs, which are keys below the prefix at
// the view's revision; nil when there is none. Keys that are not older than the
// view's token are skipped. [*ForeignError] when a foreign key or data comes first.
func FirstContender(ctx context.Context, c *Claim, prefix string, kvs []client.KV, v View) (*client.KV, error) {
	for i := range kvs {
		kv := &kvs[i]
		if kv.CreateRevision >= v.Token {
			continue
		}
		switch k, recipe, err := JudgeKeysOnly(ctx, c.Client(), prefix, *kv, v.Revision); {
		case err != nil:
			return nil, err
		case k == Contender:
			return kv, nil
		case k != Nested:
			return nil, &ForeignError{Key: kv.Key, Recipe: recipe}
		}
	}
	return nil, nil
}
