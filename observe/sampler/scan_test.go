package sampler

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/readable"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// received counts the bytes of all responses and events that a client gets.
type received struct{ atomic.Int64 }

func (r *received) HandleRPC(_ context.Context, s stats.RPCStats) {
	if in, ok := s.(*stats.InPayload); ok {
		r.Add(int64(in.Length))
	}
}
func (*received) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*received) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*received) HandleConn(context.Context, stats.ConnStats)                       {}

func connect(t *testing.T, cluster *servertest.Cluster, conf client.Config) *client.Client {
	return fixture.NewClient(t, cluster.Endpoints(), conf)
}

func metered(t *testing.T, cluster *servertest.Cluster) (*client.Client, *received) {
	r := &received{}
	return connect(t, cluster, client.Config{DialOptions: []grpc.DialOption{grpc.WithStatsHandler(r)}}), r
}

func start(t *testing.T, c *client.Client, conf Config) *Sampler {
	s := New(c, conf)
	t.Cleanup(s.Close)
	return s
}

// putMany writes n keys whose names are a format with their number.
func putMany(t *testing.T, c *client.Client, format string, n int, value string, opts ...client.PutOption) {
	puts := make([]client.Op, n)
	for i := range puts {
		puts[i] = client.OpPut(fmt.Sprintf(format, i), []byte(value), opts...)
	}
	for batch := range slices.Chunk(puts, min(100, 1+500_000/(1+len(value)))) {
		_, err := c.Txn().Then(batch...).Commit(t.Context())
		require.NoError(t, err)
	}
}

func TestIdleSamplerIsSentNoValues(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cluster := t.Context(), servertest.One(t)
		c, bytes := metered(t, cluster)
		s := start(t, c, Config{Interval: time.Hour})
		s.recordOnce()
		large := strings.Repeat("x", 400_000)
		for _, namespace := range []string{"", "shop/", "app"} {
			c := cluster.Client().Namespace(namespace)
			q, queueErr := queue.Open[string](ctx, c, "mail", queue.WithShards(1))
			topic, topicErr := pubsub.Open[string](ctx, c, "news", pubsub.Unlimited())
			lease, leaseErr := c.Grant(ctx, time.Hour)
			_, lockErr := lock.New(c, "data/lock").Acquire(ctx)
			require.NoError(t, errors.Join(queueErr, topicErr, leaseErr, lockErr, topic.Group("g").Seek(ctx, pubsub.Earliest())))
			_, queueErr = q.Enqueue(ctx, large)
			_, topicErr = topic.Publish(ctx, large)
			require.NoError(t, errors.Join(queueErr, topicErr))
			for _, format := range []string{"data/%d", "data/%d.count", "forum/topics/%d", "faq/%d/m/config"} {
				putMany(t, c, format, 1, large)
			}
			putMany(t, c, "data/leased-%d", 1, `{"data":"`+large+`"}`, client.WithLease(lease.ID))
			putMany(t, c, "data/1%d", 1, large, client.WithLease(lease.ID)) // the name of a lease, but not of its own
		}
		s.Refresh()
		s.recordOnce()
		require.Less(t, bytes.Load(), int64(len(large)))

		survey := s.Survey(ctx)
		require.Equal(t, `"" [mail] [news] [data/lock]; "app" [mail] [news] [data/lock]; "shop/" [mail] [news] [data/lock]; `, describe(survey))
		require.Greater(t, len(survey.Namespaces[2].Queues[0].Depth), 1, "the idle sampler has kept a history")
		require.False(t, survey.Namespaces[2].Queues[0].Oldest.IsZero())
	})
}

func TestScanReadsOnlyWhatHasChanged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cluster := t.Context(), servertest.One(t)
		c, bytes := metered(t, cluster)
		x := scanner{client: c}
		cost := func() int64 {
			bytes.Store(0)
			require.NoError(t, x.update(ctx, []readable.Span{{}}))
			return bytes.Load()
		}
		putMany(t, cluster.Client(), "data/%06d", 5*scanPage, "")
		for _, format := range []string{"shop/q/mail/i/0000/00/%016x", "shopq/mail/x/0000-00-%016x", "topic/news:log/00/%016x"} {
			putMany(t, cluster.Client(), format, 2*scanPage, "")
		}
		cost()
		require.Less(t, cost(), int64(1000))
		putMany(t, cluster.Client(), "data/00%d000", 5, "changed")
		putMany(t, cluster.Client(), "shop/q/mail/i/0001/00/%016x", scanPage, "")
		_, err := cluster.Client().Delete(ctx, "data/0001", client.Prefix())
		require.NoError(t, err)
		require.Less(t, cost(), int64(2000))

		_, err = cluster.Client().Delete(ctx, "", client.Prefix())
		require.NoError(t, err)
		cost()
		require.Len(t, x.segments, 1, "empty segments are joined")
	})
}

func TestScanOnlyCountsTheKeysOfReplacedJobs(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cluster := t.Context(), servertest.One(t)
		c, bytes := metered(t, cluster)
		lease, err := c.Grant(ctx, time.Hour)
		require.NoError(t, err)
		replaceJobs := func() {
			putMany(t, cluster.Client(), "shop/q/mail/p/unique/%032x", 2*scanPage, "000001a2b3c4d5e6", client.WithLease(lease.ID))
			putMany(t, cluster.Client(), "shop/q/mail/m/x/0000-00-%016x", 2*scanPage, "", client.WithLease(lease.ID))
		}
		replaceJobs()
		_, err = lock.New(cluster.Client(), "shop/till").Acquire(ctx)
		require.NoError(t, err)
		x := scanner{client: c}
		require.NoError(t, x.update(ctx, []readable.Span{{}}))

		replaceJobs()
		bytes.Store(0)
		require.NoError(t, x.update(ctx, []readable.Span{{}}))
		require.Less(t, bytes.Load(), int64(1000))
		require.Equal(t, 1, x.size, "the lock")
	})
}

// After any writes, deletions and failed requests, the scanner has the entries of all keys.
func TestScanFollowsRandomChanges(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, cluster := t.Context(), servertest.One(t)
		random := rand.New(rand.NewPCG(1, 2))
		failIn := 0
		x := scanner{client: connect(t, cluster, client.Config{DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(
			func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				if fail, ok := ctx.Value(t).(context.CancelFunc); ok {
					if failIn--; failIn == 0 {
						fail()
					}
				}
				return invoke(ctx, method, req, reply, cc, opts...)
			})}})}
		c := cluster.Client()
		lease, err := c.Grant(ctx, time.Hour)
		require.NoError(t, err)
		allowed := []readable.Span{{End: "3"}, {From: "4"}}
		for round := range testrun.Size(12, 60, 60) {
			for range 1 + random.IntN(4) {
				dir := fmt.Sprintf("%d/%d", random.IntN(6), random.IntN(2))
				switch n := 1 + random.IntN(5); random.IntN(8) {
				case 0:
					putMany(t, c, dir+"/%04d", n*300, "")
				case 1:
					putMany(t, c, dir+"/q/a/i/0000/00/%016x", n*n*50, "")
				case 2:
					putMany(t, c, dir+"/q/a%d/m/config", n, `{"version":1}`)
				case 3:
					putMany(t, c, dir+"/%03d/"+lease.ID.String(), n, fmt.Sprintf(`{"owner":"%d"}`, round), client.WithLease(lease.ID))
				case 4:
					putMany(t, c, dir+"/%03d/"+lease.ID.String(), n, "no longer leased")
				default:
					_, err := c.Delete(ctx, dir+[]string{"", "/q/a/", "/q/a0", "/000", "/001/"}[n-1], client.Prefix())
					require.NoError(t, err)
				}
			}
			if failIn = random.IntN(8); failIn > 0 {
				failing, fail := context.WithCancel(ctx)
				_ = x.update(context.WithValue(failing, t, fail), allowed) // it may need fewer requests
				fail()
			}
			require.NoError(t, x.update(ctx, allowed))
			want, got := make(map[string]*entry), make(map[string]*entry)
			all, err := c.Get(ctx, "", client.Prefix())
			require.NoError(t, err)
			for _, kv := range all.KVs {
				if e := classify(kv); e != nil && kv.Key[0] != '3' {
					e.modified, want[kv.Key] = kv.ModRevision, e
				}
			}
			for _, seg := range x.segments {
				maps.Copy(got, seg.entries)
			}
			require.Equal(t, want, got, "round %d", round)
			require.Len(t, want, x.size, "round %d", round)
		}
	})
}

func TestFullIndexSaysSoAndRecovers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client()
		x := scanner{client: c}
		update := func(others int) (entries int) {
			x.size += others
			require.NoError(t, x.update(ctx, []readable.Span{{}}))
			x.size -= others
			return x.size
		}
		update(0)
		putMany(t, c, "latch%d.count", 1, "2")
		putMany(t, c, "shop/q/a%d/m/config", 1, `{"version":1}`)
		require.Equal(t, []any{0, true, true}, []any{update(2 * indexMax), x.full, x.overfull})
		require.Equal(t, []any{1, true, false}, []any{update(indexMax), x.full, x.overfull})
		require.Equal(t, []any{2, false, false}, []any{update(0), x.full, x.overfull})
	})
}

func TestSettingsKeys(t *testing.T) {
	for key, want := range map[string]string{
		"q/mail/m/config":            "|mail",
		"q/a/q/b/m/config":           "|a/q/b",
		"shop/q/eu/mail/m/config":    "shop/|eu/mail",
		"shopq/mail/m/config":        "shop|mail",
		"faq/q/mail/m/config":        "faq/|mail",
		"q/eu/x/q/mail/m/config":     "q/eu/x/|mail",
		"\xff\n:q/mail/m/config":     "\xff\n:|mail",
		"shop/topics/a/topics/b":     "shop/|a/topics/b",
		"hottopics/topics/news":      "hottopics/|news",
		"q/m/config":                 "",
		"q/mail/m/s/worker":          "",
		"topic/a/topics/b:log/floor": "",
	} {
		got := ""
		if forms := settingsForms(key); len(forms) > 0 {
			at := forms[0].Addresses(key)[0]
			got = at.Namespace + "|" + at.Name
		}
		require.Equal(t, want, got, key)
	}
}

func TestTopicWhoseKeyHasTheFormOfAQueue(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		_, err := pubsub.Open[int](t.Context(), c.Namespace("faq/"), "m/config", pubsub.Unlimited())
		require.NoError(t, err)
		records, err := readRecords(t.Context(), c, []client.KV{{Key: "faq/topics/m/config"}})
		require.NoError(t, err)
		require.Len(t, records, 1)
		require.Equal(t, &entry{kind: topicSettings, namespace: "faq/", name: "m/config"}, classify(records[0]))
	})
}
