// Package paging reads a range of keys in pages.
//
// A [Scan] decides where each page starts and at which revision it is read. Its [Reader] sends the request, and so
// owns the page's length and any retry. A [Pager] chooses that length for values that may be large.
// A page that was read with client.KeysOnly may lack its leases: see [ShowsLeases], [AnyLeased] and [ResolveLease].
//
//	scan := paging.Scan{From: "a/", End: keyrange.PrefixEnd("a/"), Read: paging.Get(c, client.Limit(100))}
//	for kv, err := range scan.KVs(ctx) {
//		...
//	}
//
// # Rules of a scan
//
//  1. The first page starts at From. It is read and yielded even if the range has no keys.
//  2. A page is read only when the loop's body has finished with the one before. Leaving the loop reads nothing more.
//  3. The next page starts right after the last key of the one before. If Skip returns a prefix for that key, it starts
//     after all keys with the prefix. Skip saves reads and is no filter: each key that was read is yielded.
//  4. The scan ends after a page without More or without keys, and when a skip leaves nothing of the range.
//  5. An error of the Reader is yielded unchanged, and ends the scan. Only the Reader checks the context.
//  6. Each loop over a scan starts again at From, and a Snapshot then takes a new revision.
//
// For example, with the keys a, b/1, b/2, b/3 and c, and two keys in a page:
//
//	Skip for b/1   pages start at           and contain
//	""             From, b/1\x00, b/3\x00   [a b/1] [b/2 b/3] [c]
//	"b/"           From, b0                 [a b/1] [c]
package paging
