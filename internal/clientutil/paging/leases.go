package paging

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/client"
)

// This file finds the leases of keys that were read with client.KeysOnly.
//
// etcd 3.7 omits all leases from such a read, so a zero Lease does not prove that a key has none. There are three ways
// to find the leases, the cheapest first:
//
//  1. [ShowsLeases] needs no request: if one key of a response has a lease, none was omitted.
//  2. [AnyLeased] can rule out a whole range with one request, which returns no keys.
//  3. [ResolveLease] reads one key again. A caller that needs the values of many keys reads them in batches instead.

// ShowsLeases reports whether any of the keys, which must be from one response, has a lease. If so, every key's Lease is
// correct. If not, either the keys have no leases or the server has omitted the leases.
func ShowsLeases(kvs []client.KV) bool {
	return slices.ContainsFunc(kvs, func(kv client.KV) bool { return kv.Lease != 0 })
}

// AnyLeased reports whether any stored key from first to last, both included, has a lease at the current revision. It
// sends one request.
func AnyLeased(ctx context.Context, c *client.Client, first, last string) (bool, error) {
	noneLeased := client.Lease(first, client.Range(last+"\x00")).Equal(0)
	res, err := c.Txn().If(noneLeased).Commit(ctx)
	if err != nil {
		return false, err
	}
	return !res.Succeeded, nil
}

// ResolveLease returns kv, which was read at rev, with its correct Lease. If kv.Lease is zero, the key is read again
// at rev, with its value. If that read finds no key, kv is returned unchanged.
func ResolveLease(ctx context.Context, c *client.Client, kv client.KV, rev client.Revision) (client.KV, error) {
	if kv.Lease != 0 {
		return kv, nil
	}
	res, err := c.Get(ctx, kv.Key, client.AtRevision(rev))
	if err != nil {
		return client.KV{}, err
	}
	if len(res.KVs) == 0 {
		return kv, nil
	}
	return res.KVs[0], nil
}
