package schema

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// These keys are stored, so they never change.
func TestKeysOfATenantsJob(t *testing.T) {
	const tenant, plain = "822b33ad87c148a", "000000000000002a-0000beef-000000000001"
	require.Equal(t, tenant, TenantHash("acme"))
	record := TenantRecord(plain, tenant, 3)
	require.Equal(t, "000000000000002a-822b33ad87c148a3-0000beef-000000000001", record)
	require.Equal(t, tenant, RecordTenant(record))
	require.Empty(t, RecordTenant(plain))

	ready, due := ItemKey(1, 3, record), DueKey(1, 255, record)
	require.Equal(t, "i/0001/u/822b33ad87c148a3/"+record, ready)
	require.Equal(t, "i/0001/v/822b33ad87c148a3/00000000000000ff/"+record, due)
	require.Equal(t, "i/0002/u/822b33ad87c148a3/"+record, InShard(ready, 2))
	for key, dueTime := range map[string]int64{ready: 0, due: 255} {
		require.Equal(t, tenant, TenantOf(key))
		require.Equal(t, 3, LinePriority(LineOf(key)))
		require.Equal(t, dueTime, DueTime(key))
	}
	for _, key := range []string{ItemKey(1, 3, plain), DueKey(1, 255, plain), DeadKey(JobID(1, 3, record))} {
		require.Empty(t, LineOf(key))
	}
}

func TestSearchFindsEachLineOnce(t *testing.T) {
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 0))
		var keys, lines, known []string
		for i := range r.IntN(200) {
			var key string
			lane, delayed := r.IntN(8), r.IntN(2) == 0
			for n := range 1 + r.IntN(2*searchKeys) {
				record := TenantRecord(Bound(int64(n))+"-0-0", TenantHash(fmt.Sprint(i)), lane)
				key = ItemKey(0, lane, record)
				if delayed {
					key = DueKey(0, 1, record)
				}
				keys = append(keys, key)
			}
			if r.IntN(10) == 0 {
				known = append(known, LineOf(key))
			} else {
				lines = append(lines, LineOf(key))
			}
		}
		slices.Sort(keys)
		slices.Sort(known)
		require.ElementsMatch(t, lines, searchAll(keys, known), "seed %d", seed)
	}
}

// searchAll runs a search on sorted keys.
func searchAll(keys, known []string) (found []string) {
	for ops := SearchLines(0, known...); len(ops) > 0; ops = ops[1:] {
		var page []KV
		for _, key := range keys {
			if key >= ops[0].Key && key < ops[0].End && int64(len(page)) < ops[0].Limit {
				page = append(page, KV{Key: key})
			}
		}
		lines, rest := FoundLines(ops[0], page)
		found = append(found, lines...)
		ops = append(ops, rest...)
	}
	return found
}

func TestBucketAllowsItsBurstAndThenItsRate(t *testing.T) {
	const now = 1_000_000
	limits := TenantLimits{PerSecond: 4, Burst: 3}
	var b Bucket
	for range limits.Burst {
		require.LessOrEqual(t, b.AllowsAt(limits), int64(now))
		b = ParseBucket(b.Take(limits, now).Encode())
	}
	require.EqualValues(t, now+250, b.AllowsAt(limits))
	require.EqualValues(t, now+750, b.FullAt())

	faster := TenantLimits{PerSecond: 100, Burst: 1}
	require.EqualValues(t, now+10, b.Clamp(faster, now).AllowsAt(faster))
}
