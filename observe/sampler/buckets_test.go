package sampler

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// putBuckets stores n copies of a real token bucket, and returns them as a scan lists them.
func putBuckets(t *testing.T, c *client.Client, n int) []client.KV {
	require.NoError(t, rate.New(c, "crm", rate.Every(time.Hour), 1).Allow(t.Context(), "0"))
	first, err := c.Get(t.Context(), "rate/crm/0")
	require.NoError(t, err)
	require.Len(t, first.KVs, 1)
	putMany(t, c, "rate/crm/%d", n, string(first.KVs[0].Value), client.WithLease(first.KVs[0].Lease))
	all, err := c.Get(t.Context(), "rate/", client.Prefix(), client.KeysOnly())
	require.NoError(t, err)
	return all.KVs
}

func TestBucketsAreNotExaminedOneByOne(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		buckets := putBuckets(t, cluster.Client(), scanPage)
		c, bytes := metered(t, cluster)
		records, err := readRecords(t.Context(), c, buckets)
		require.NoError(t, err)
		require.Empty(t, records)
		require.Less(t, bytes.Load(), int64(len(buckets)))
	})
}

func TestNamesAmongBuckets(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client()
		putBuckets(t, c, 2*scanPage+scanPage/2)
		s := start(t, c, Config{Interval: 20 * time.Millisecond})
		awaitNames(t, s, "[] []")
		for _, name := range []string{"rate/a", "rate/crm/2"} {
			_, err := lock.New(c, name, lock.WithOwner("ann")).Acquire(ctx)
			require.NoError(t, err)
		}
		_, err := discovery.Register(ctx, c, discovery.Instance[int]{Service: "rate/z", Addr: "a:1"})
		require.NoError(t, err)
		const want = "lock rate/a ann 1+0; lock rate/crm/2 ann 1+0; [] [{rate/z service 1 0}]"
		awaitNames(t, s, want)
		awaitNames(t, start(t, c, s.conf), want)
	})
}
