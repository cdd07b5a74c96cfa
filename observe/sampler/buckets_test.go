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

// takeTurn makes a limiter write the bucket "0" with a turn, and returns the turn's value. The limiter needs the turn because
// the turn key exists, and gets it because that key's value sorts after all tickets.
func takeTurn(t *testing.T, c *client.Client) string {
	const key = "rate/crm/0.turn"
	youngest, err := c.Put(t.Context(), key, []byte("~"))
	require.NoError(t, err)
	require.NoError(t, rate.New(c, "crm", rate.Every(time.Hour), 2).Allow(t.Context(), "0"))
	res, err := c.Get(t.Context(), key, client.AtRevision(youngest.Revision+1))
	require.NoError(t, err)
	require.Len(t, res.KVs, 1)
	require.EqualValues(t, 2, res.KVs[0].Version)
	return string(res.KVs[0].Value)
}

// putBuckets stores n copies of a real token bucket, and a turn for a tenth of them. It returns the keys as a scan lists them.
func putBuckets(t *testing.T, c *client.Client, n int) []client.KV {
	turn := takeTurn(t, c)
	first, err := c.Get(t.Context(), "rate/crm/0")
	require.NoError(t, err)
	require.Len(t, first.KVs, 1)
	putMany(t, c, "rate/crm/%d", n, string(first.KVs[0].Value), client.WithLease(first.KVs[0].Lease))
	putMany(t, c, "rate/crm/%d.turn", n/10, turn, client.WithLease(first.KVs[0].Lease))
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
