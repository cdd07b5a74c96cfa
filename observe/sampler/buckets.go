package sampler

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// withoutBuckets returns some sorted keys without the long runs of rate limiters' token buckets. Those have leases and
// change with each grant, so examining them one by one would delay every scan. One request checks all values of a run.
// A run is kept if its range has any other key, such as a lock's.
func withoutBuckets(ctx context.Context, c *client.Client, kvs []client.KV) (kept []client.KV, _ error) {
	for len(kvs) > 0 {
		run := leadingRun(kvs)
		kvs = kvs[len(run):]
		if len(run) > recordBatch {
			values := client.Value(run[0].Key, client.Range(run[len(run)-1].Key+"\x00"))
			res, err := c.Txn().If(startsWith(values, layout.BucketStart)...).Commit(ctx)
			if err != nil {
				return nil, err
			}
			if res.Succeeded {
				continue
			}
		}
		kept = append(kept, run...)
	}
	return kept, nil
}

// leadingRun returns the first keys that are named like token buckets of one namespace, or else only the first key.
func leadingRun(kvs []client.KV) []client.KV {
	root := layout.RateRootOf(kvs[0].Key)
	n := 1
	for root != "" && n < len(kvs) && layout.RateRootOf(kvs[n].Key) == root {
		n++
	}
	return kvs[:n]
}
