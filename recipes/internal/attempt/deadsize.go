package attempt

import (
	"cmp"
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

const (
	// The size is estimated from sizeSample letters, after sizeDelay and then every sizeInterval.
	sizeSample   = 4
	sizeDelay    = time.Minute
	sizeInterval = 10 * time.Minute
	// keyBytes is what Latchkey's quota charges for a key, beyond its name and value.
	keyBytes = 256
	// assumedQuota is etcd's default, for a server that does not report its quota.
	assumedQuota = 2 << 30
)

// watchSize logs while the letters take over a tenth of the quota, until ctx ends.
func (t *DeadTrimmer) watchSize(ctx context.Context) {
	for rest := sizeDelay; backoff.Sleep(ctx, rest); rest = sizeInterval {
		res, err := t.Client.Get(ctx, t.Prefix, client.Prefix(), client.Limit(sizeSample))
		if err != nil || len(res.KVs) == 0 { // the consumer reports an outage
			continue
		}
		sampled := 0
		for _, kv := range res.KVs {
			sampled += len(kv.Key) + len(kv.Value) + keyBytes
		}
		size := res.Count * int64(sampled/len(res.KVs))
		if quota := t.quota(ctx); size > quota/10 {
			t.Log.Warn("dead letters take over a tenth of the quota; redrive or purge them, or set WithDeadMaxAge or WithDeadMaxCount; "+
				"if the reserve is used up, raise the quota before a redrive",
				"letters", res.Count, "estimated_bytes", size, "quota", quota)
		}
	}
}

// quota returns the smallest quota that the letters count for: the store's, or that of a prefix.
func (t *DeadTrimmer) quota(ctx context.Context) int64 {
	usage, _ := t.Client.Usage(ctx) // zero after an error
	quota := cmp.Or(usage.Quota, assumedQuota)
	prefixes, _ := t.Client.QuotasOf(ctx, t.Prefix) // none after an error
	for _, q := range prefixes {
		quota = min(quota, q.Limit)
	}
	return quota
}
