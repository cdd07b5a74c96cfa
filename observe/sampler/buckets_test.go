package sampler

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// getGrant makes a client lose each swap of the bucket "0" to c, until c fulfills its claim.
func getGrant(t *testing.T, cluster *servertest.Cluster, c *client.Client) {
	wait := func(c *client.Client) error {
		return rate.New(c, "crm", rate.Every(time.Hour), 100).Wait(t.Context(), "0")
	}
	overtake := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		backoff.Sleep(ctx, 100*time.Millisecond)
		assert.NoError(t, wait(c))
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	distant := connect(t, cluster, client.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(overtake)}})
	require.NoError(t, wait(distant))
	require.NoError(t, distant.Close())
}

// firstWritten returns the first key that was written under a prefix.
func firstWritten(t *testing.T, c *client.Client, prefix string) (first client.KV) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for ev, err := range c.Watch(ctx, prefix, client.Prefix(), client.FromRevision(1)) {
		require.NoError(t, err, prefix)
		first = ev.KV
		break
	}
	return first
}

// putBuckets stores n copies of a real token bucket, and of a real claim and grant for a tenth of them. It returns the keys as
// a scan lists them.
func putBuckets(t *testing.T, cluster *servertest.Cluster, n int) []client.KV {
	c := cluster.Client()
	getGrant(t, cluster, c)
	copyKey := func(suffix string, copies int) {
		kv := firstWritten(t, c, "rate/crm/0"+suffix)
		format := strings.Replace(kv.Key, "/0", "/%d", 1)
		putMany(t, c, format, copies, string(kv.Value), client.WithLease(kv.Lease))
	}
	copyKey("", n)
	copyKey(layout.RateClaimInfix, n/10)
	copyKey(layout.RateGrantInfix, n/10)
	all, err := c.Get(t.Context(), "rate/", client.Prefix(), client.KeysOnly())
	require.NoError(t, err)
	return all.KVs
}

func TestBucketsAreNotExaminedOneByOne(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		buckets := putBuckets(t, cluster, scanPage)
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
		ctx, cluster := t.Context(), servertest.One(t)
		c := cluster.Client()
		putBuckets(t, cluster, 2*scanPage+scanPage/2)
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
