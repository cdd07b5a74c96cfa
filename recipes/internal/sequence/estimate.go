package sequence

import (
	"context"
	"math"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
)

// Estimate splits the rest of a lane into estimateWindows, and reads estimateKeys of each.
const (
	estimateWindows = 8
	estimateKeys    = 4
)

// Estimate returns, for each head, the total weight of its lane's keys from the head's first
// one on, and whether all totals are exact. A head is a read of a lane with a limit.
//
// What the limit has cut off is split into windows of seeds. The keys of a window are counted
// and taken to weigh as much as its first ones, so the bytes read do not depend on their number.
func Estimate(ctx context.Context, c *client.Client, heads []*client.GetResult, weight func(head int, kv client.KV) int64) (totals []int64, exact bool, err error) {
	totals = make([]int64, len(heads))
	sum := func(head int, kvs []client.KV) (n int64) {
		for _, kv := range kvs {
			n += weight(head, kv)
		}
		return n
	}
	var gets []sharedread.Read
	var headOf []int // by get
	for i, head := range heads {
		if totals[i] = sum(i, head.KVs); !head.More {
			continue
		}
		from := head.KVs[len(head.KVs)-1].Key + "\x00"
		lane := from[:strings.LastIndexByte(from, '/')+1]
		seed := seedOf(from[len(lane):])
		width := max(c.Seen()-seed, 0)/estimateWindows + 1
		for w := range estimateWindows {
			if seed += width; w == estimateWindows-1 {
				seed = math.MaxInt64
			}
			end := lane + Bound(seed)
			gets = append(gets, sharedread.Range(from, end, client.KeysOnly(), client.Limit(estimateKeys)))
			headOf, from = append(headOf, i), end
		}
	}
	results, err := sharedread.All(ctx, c, gets...)
	if err != nil {
		return nil, false, err
	}
	exact = true
	for i, window := range results {
		if len(window.KVs) > 0 {
			totals[headOf[i]] += sum(headOf[i], window.KVs) * window.Count / int64(len(window.KVs))
			exact = exact && !window.More
		}
	}
	return totals, exact, nil
}
