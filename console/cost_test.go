//go:build integration

package console

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

var largeSize = flag.Int("items", 10_000, "the larger number of keys, leases, jobs and messages in the test of the pages' cost")

// traffic counts the reads of keys and leases that a client makes, and the bytes that they return.
type traffic struct{ calls, bytes atomic.Int64 }

func (tr *traffic) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, cc, opts...)
	if m, ok := reply.(proto.Message); ok && (strings.Contains(method, ".KV/") || strings.Contains(method, ".Lease/")) {
		tr.calls.Add(1)
		tr.bytes.Add(int64(proto.Size(m)))
	}
	return err
}

// fill writes n each of keys on one lease, leases, messages, and ready, delayed and packed jobs.
func fill(t *testing.T, c *client.Client, n int) client.LeaseID {
	const batch = 50
	ctx := t.Context()
	// A lease is read with all its keys, so the random id of this one must keep it off the first page of leases.
	lease, leaseErr := c.Grant(ctx, time.Hour)
	for i := 0; i < 64 && leaseErr == nil && lease.ID < math.MaxInt64/2; i++ {
		lease, leaseErr = c.Grant(ctx, time.Hour)
	}
	jobs, jobsErr := queue.Open[int](ctx, c, "jobs", queue.WithShards(1))
	packed, packedErr := queue.Open[int](ctx, c, "packed", queue.WithShards(1))
	topic, topicErr := pubsub.Open[int](ctx, c, "events", pubsub.Unlimited(), pubsub.WithPartitions(1))
	require.NoError(t, errors.Join(leaseErr, jobsErr, packedErr, topicErr))
	producer, err := packed.Producer(queue.WithPack(2))
	require.NoError(t, errors.Join(err, topic.Group("g").Seek(ctx, pubsub.Earliest())))
	for i := 0; i < n; i += batch {
		puts, delayed := make([]client.Op, batch), make([]queue.Item[int], batch)
		var wg sync.WaitGroup
		for j := range batch {
			puts[j] = client.OpPut(fmt.Sprintf("data/%06d", i+j), nil, client.WithLease(lease.ID))
			delayed[j].Opts = []queue.EnqueueOption{queue.Delay(time.Hour)}
			wg.Go(func() {
				_, grantErr := c.Grant(ctx, time.Hour)
				_, publishErr := topic.Publish(ctx, j)
				_, sendErr := producer.Send(ctx, j)
				assert.NoError(t, errors.Join(grantErr, publishErr, sendErr))
			})
		}
		_, putErr := c.Txn().Then(puts...).Commit(ctx)
		_, readyErr := jobs.EnqueueBatch(ctx, make([]queue.Item[int], batch)...)
		_, delayedErr := jobs.EnqueueBatch(ctx, delayed...)
		wg.Wait()
		require.NoError(t, errors.Join(putErr, readyErr, delayedErr))
	}
	require.NoError(t, producer.Close(ctx))
	return lease.ID
}

// meter measures what the pages of a console cost a cluster with some data.
type meter struct {
	*browser
	traffic
	lease client.LeaseID
}

func newMeter(t *testing.T, n int) *meter {
	cluster := servertest.One(t)
	lease := fill(t, cluster.Client(), n)
	m := meterOf(t, cluster)
	m.lease = lease
	return m
}

// newTenantMeter returns the meter of a queue whose jobs are divided among some tenants, of which "small" has one.
func newTenantMeter(t *testing.T, tenants, jobs int) *meter {
	cluster := servertest.One(t)
	q, err := queue.Open[int](t.Context(), cluster.Client(), "shared", queue.WithShards(4))
	require.NoError(t, err)
	items := make([]queue.Item[int], jobs)
	for i := range items {
		items[i].Opts = []queue.EnqueueOption{queue.Tenant(fmt.Sprint("tenant-", i%(tenants-1)))}
	}
	items[0].Opts = []queue.EnqueueOption{queue.Tenant("small")}
	for batch := range slices.Chunk(items, 50) {
		_, err := q.EnqueueBatch(t.Context(), batch...)
		require.NoError(t, err)
	}
	require.NoError(t, q.PauseTenant(t.Context(), "tenant-0"))
	return meterOf(t, cluster)
}

func meterOf(t *testing.T, cluster *servertest.Cluster) *meter {
	m := &meter{}
	c, err := client.New(client.Config{Endpoints: cluster.Endpoints(), DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(m.intercept)}})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	m.browser = open(t, c, Config{})
	v, err := m.handler.(*Console).visitors.find(t.Context(), "")
	require.NoError(t, err)
	_, err = v.sampler.Names(t.Context()) // waits for the scan at the start, which a page does only for a while
	require.NoError(t, err)
	m.page("")
	return m
}

// cost returns the traffic of an update of a page in some tabs, with a new sample. It takes
// the least of three, since the sampler also reads in the background.
func (m *meter) cost(target string, tabs int) (calls, bytes int64) {
	v, err := m.handler.(*Console).visitors.find(m.t.Context(), "")
	require.NoError(m.t, err)
	target = strings.Replace(target, "LEASE", m.lease.String(), 1)
	calls, bytes = math.MaxInt64, math.MaxInt64
	for range 3 {
		v.sampler.Refresh()
		v.views.Forget()
		if target == "leases" {
			v.leaseInfos.Forget() // else the number of reads depends on how long the last ones took
		}
		m.calls.Store(0)
		m.bytes.Store(0)
		var wg sync.WaitGroup
		for range tabs {
			wg.Go(func() { assert.Equal(m.t, 200, m.poll(target)) })
		}
		wg.Wait()
		calls, bytes = min(calls, m.calls.Load()), min(bytes, m.bytes.Load())
	}
	return calls, bytes
}

// poll returns the status of a page's update, or of a scrape.
func (m *meter) poll(target string) int {
	if target == "metrics" {
		return (&browser{t: m.t, handler: m.handler}).status(target)
	}
	return m.update(target).status
}

// To print what each page reads from a larger store:
//
//	go test ./console -tags=integration -run TestCost -v -items 200000
func TestCostDependsOnNeitherDataNorTabs(t *testing.T) {
	t.Parallel()
	small, large := newMeter(t, 200), newMeter(t, *largeSize)
	for _, target := range []string{
		"", "locks", "keys", "keys?prefix=data/", "queues", "queue?name=jobs", "queue?name=jobs&state=delayed", "queue?name=packed",
		"topics", "group?name=events&group=g", "leases", "lease?id=LEASE", "metrics",
	} {
		calls, bytes := small.cost(target, 1)
		moreCalls, moreBytes := large.cost(target, 1)
		t.Logf("/%s: %d reads of %d bytes with 200 items, %d of %d with %d", target, calls, bytes, moreCalls, moreBytes, *largeSize)
		// The margin is for what a full page or sample has more than one of 200 items.
		const marginCalls, marginBytes = 4, 16 << 10
		assert.LessOrEqual(t, moreCalls, calls+marginCalls, target)
		assert.LessOrEqual(t, moreBytes, 2*bytes+marginBytes, target)
		tabsCalls, _ := small.cost(target, 10)
		assert.LessOrEqual(t, tabsCalls, calls+marginCalls, "%s in ten tabs", target)
	}
	assert.NotContains(t, small.page("group?name=events&group=g"), "≈")
	assert.Contains(t, large.page("group?name=events&group=g"), "≈ </span>"+count(*largeSize))
	assert.Contains(t, large.page("queue?name=packed"), "≈")
	assert.NotContains(t, large.page("queue?name=jobs"), "≈")
	assert.Contains(t, large.page("metrics"), `latchkey_queue_estimated{queue="packed"} 1`)
}

func TestCostDoesNotDependOnTenants(t *testing.T) {
	t.Parallel()
	const tab = "queue?name=shared&state=tenants"
	few, many := newTenantMeter(t, 20, *largeSize), newTenantMeter(t, *largeSize, *largeSize)
	require.Len(t, rowsOf(few.page(tab)), 20)
	opened := many.page(tab)
	require.Len(t, rowsOf(opened), pageSize)
	require.Contains(t, opened, count(*largeSize)+" in all")
	for _, target := range []string{
		"", "queues", "queue?name=shared", "queue?name=shared&state=delayed", "queue?name=shared&state=running",
		"queue?name=shared&tenant=small", tab, "metrics",
	} {
		calls, bytes := few.cost(target, 1)
		moreCalls, moreBytes := many.cost(target, 1)
		t.Logf("/%s: %d reads of %d bytes with 20 tenants, %d of %d with %d", target, calls, bytes, moreCalls, moreBytes, *largeSize)
		assert.LessOrEqual(t, moreCalls, calls, target)
	}
}
