package queuetest

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// This file has the cases of the calls that change many jobs.

const (
	bulkJobs = 240
	// bulkWritesMax is a revision for every 20 jobs.
	bulkWritesMax = bulkJobs / 20
)

// operator is a client of a queue whose writes are counted. The store's revision would also count those of other cases.
type operator struct {
	*queue.Queue[string]
	h      *harness
	writes atomic.Int64
}

func (h *harness) operator(opts ...queue.Option) *operator {
	o := &operator{h: h}
	c := h.NewClient(client.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(o.count)}})
	o.Queue = h.openWith(c, opts...)
	return o
}

func (o *operator) count(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	isWrite := func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil }
	if txn, ok := req.(*pb.TxnRequest); ok && slices.ContainsFunc(txn.GetSuccess(), isWrite) {
		o.writes.Add(1)
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

// changed requires that a call has changed so many jobs, and has written in batches.
func (o *operator) changed(want int) func(int, error) {
	o.writes.Store(0)
	return func(n int, err error) {
		o.h.T.Helper()
		require.NoError(o.h.T, err)
		require.Equal(o.h.T, want, n)
		require.LessOrEqual(o.h.T, o.writes.Load(), int64(bulkWritesMax))
	}
}

// enqueueBulk enqueues bulkJobs jobs whose values are their numbers.
func (h *harness) enqueueBulk(q *queue.Queue[string], opts func(i int) []queue.EnqueueOption) (ids []queue.ID) {
	var items []queue.Item[string]
	for i := range bulkJobs {
		items = append(items, queue.Item[string]{Value: fmt.Sprint(i), Opts: opts(i)})
	}
	for some := range slices.Chunk(items, 40) {
		added, err := q.EnqueueBatch(h.Ctx, some...)
		require.NoError(h.T, err)
		ids = append(ids, added...)
	}
	return ids
}

// discardAll makes dead letters of all jobs.
func (h *harness) discardAll(q *queue.Queue[string]) {
	crew := h.work(q, 1, func(context.Context, *queue.Job[string]) error { return queue.Discard(nil) })
	defer crew.end()
	h.AwaitKeys("q/jobs/i/", 0)
}

func testBulkUnique(t *testing.T, h *harness) {
	q, o := h.open(), h.operator()
	require.NoError(t, q.KeepFinished(h.Ctx, time.Hour, 1000))
	ids := h.enqueueBulk(q, func(i int) []queue.EnqueueOption {
		return []queue.EnqueueOption{queue.Unique(fmt.Sprint(i)), queue.Tenant(fmt.Sprint(i % 3)), queue.KeepResult(time.Hour)}
	})
	later := time.Now().Add(time.Hour)
	o.changed(bulkJobs)(o.RescheduleMatching(h.Ctx, later, queue.Filter{}))
	require.Equal(t, bulkJobs, h.stats(q).Delayed)
	o.changed(70)(o.RescheduleMatching(h.Ctx, time.Now(), queue.Filter{State: queue.Delayed, Tenant: "1", Limit: 70}))
	require.Len(t, h.listed(q, queue.Filter{State: queue.Ready, Tenant: "1"}), 70)
	o.changed(bulkJobs)(o.RescheduleAll(h.Ctx, time.Now(), append(ids, "0000-00-gone")...))
	require.EqualValues(t, 2*bulkJobs, h.stats(q).Failures.Moved)

	h.discardAll(q)
	o.changed(bulkJobs)(o.Redrive(h.Ctx, queue.Filter{State: queue.Dead}))
	require.Zero(t, h.pointers())
	_, err := q.Enqueue(h.Ctx, "", queue.Unique("7"))
	require.ErrorIs(t, err, queue.ErrDuplicate)
	o.changed(0)(o.Dead().Delete(h.Ctx, ids...))

	h.discardAll(q)
	o.changed(0)(o.Dead().Delete(h.Ctx))
	o.changed(0)(o.RescheduleAll(h.Ctx, later))
	o.changed(bulkJobs)(o.Dead().Delete(h.Ctx, ids...))
	require.Zero(t, h.pointers())
	_, err = o.RescheduleMatching(h.Ctx, later, queue.Filter{State: queue.Dead})
	require.ErrorIs(t, err, queue.ErrOption)
}

// testBulkGroups: the letters of a group keep their order, also where it is not that of their IDs.
func testBulkGroups(t *testing.T, h *harness) {
	q, o := h.open(), h.operator()
	ids := h.enqueueBulk(q, func(int) []queue.EnqueueOption { return []queue.EnqueueOption{queue.Group("g")} })
	o.changed(0)(o.RescheduleMatching(h.Ctx, time.Now().Add(time.Hour), queue.Filter{}))
	want := []string{"200", "100"}
	require.NoError(t, q.Bury(h.Ctx, ids[200]))
	require.NoError(t, q.Bury(h.Ctx, ids[100]))
	h.discardAll(q)
	for i := range bulkJobs {
		if i != 100 && i != 200 {
			want = append(want, fmt.Sprint(i))
		}
	}
	o.changed(bulkJobs)(o.Dead().Redrive(h.Ctx, ids...))

	ran := make(chan string, bulkJobs)
	crew := h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error {
		ran <- j.Value
		return nil
	})
	defer crew.end()
	for _, value := range want {
		require.Equal(t, value, conformance.Receive(h.Env, ran))
	}
}

// testBulkRefusals: in one batch, only the first letter of a unique key takes it, and a redrive stops exactly at the limit.
func testBulkRefusals(t *testing.T, h *harness) {
	q := h.open()
	twins := h.buryKeyed(q, "twin", 2)
	taken := h.buryKeyed(q, "taken", 1)
	holder := h.enqueue(q, "holder", queue.Unique("taken"))
	last := h.buryKeyed(q, "last", 1)
	n, err := q.Redrive(h.Ctx, queue.Filter{State: queue.Dead})
	require.ErrorIs(t, err, queue.ErrDuplicate)
	require.Equal(t, 2, n)
	require.ElementsMatch(t, []queue.ID{twins[0], holder, last[0]}, h.listed(q, queue.Filter{}))
	require.ElementsMatch(t, []queue.ID{twins[1], taken[0]}, h.listed(q, queue.Filter{State: queue.Dead}))

	_, err = q.Purge(h.Ctx, queue.Filter{State: queue.Dead})
	require.NoError(t, err)
	h.enqueueBulk(q, func(int) []queue.EnqueueOption { return nil })
	h.discardAll(q)
	n, err = h.operator(queue.WithMaxLength(137)).Redrive(h.Ctx, queue.Filter{State: queue.Dead})
	require.ErrorIs(t, err, queue.ErrFull)
	require.Equal(t, 137, n)
	require.Equal(t, 137, h.stats(q).Ready)
}

// testBulkPacked moves a third of each chunk, and cancels another third.
func testBulkPacked(t *testing.T, h *harness) {
	q, o := h.open(queue.WithShards(1)), h.operator(queue.WithShards(1))
	p, err := q.Producer()
	require.NoError(t, err)
	for i := range bulkJobs {
		_, err := p.Send(h.Ctx, fmt.Sprint(i))
		require.NoError(t, err)
	}
	require.NoError(t, p.Close(h.Ctx))
	var thirds [3][]queue.ID
	for i, id := range h.listed(q, queue.Filter{}) {
		thirds[i%3] = append(thirds[i%3], id)
	}
	later := time.Now().Add(time.Hour)
	o.changed(bulkJobs / 3)(o.RescheduleAll(h.Ctx, later, thirds[0]...))
	o.changed(bulkJobs / 3)(o.CancelAll(h.Ctx, thirds[1]...))
	require.ElementsMatch(t, thirds[0], h.listed(q, queue.Filter{State: queue.Delayed}))
	require.ElementsMatch(t, thirds[2], h.listed(q, queue.Filter{State: queue.Ready}))
	o.changed(bulkJobs / 3)(o.RescheduleMatching(h.Ctx, later, queue.Filter{State: queue.Ready}))
	o.changed(2 * bulkJobs / 3)(o.Purge(h.Ctx, queue.Filter{State: queue.Delayed}))
	h.AwaitKeys("q/jobs/i/", 0)
}

// testBulkRecord: a cancellation of many jobs records them, whether they are single, a whole chunk, or a part of one.
func testBulkRecord(t *testing.T, h *harness) {
	q, o := h.openRecorded(), h.operator()
	values := slices.Repeat([]string{"packed"}, 64)
	ids := slices.Concat(h.enqueueBulk(q, func(int) []queue.EnqueueOption { return nil }), h.chunk(q, values...), h.chunk(q, values...)[1:])
	o.changed(len(ids))(o.CancelAll(h.Ctx, ids...))
	require.Equal(t, inState(queue.Canceled, ids...), h.finishedStates(q))
	for id, payload := range map[queue.ID]string{ids[0]: `"0"`, ids[len(ids)-1]: `"packed"`} {
		job, err := q.Get(h.Ctx, id)
		require.NoError(t, err)
		require.Equal(t, payload, string(job.Payload))
	}
}

// testBulkSmallRecord: a cancellation does not write many more pages than the record keeps.
func testBulkSmallRecord(t *testing.T, h *harness) {
	const kept = 16
	q, o := h.open(), h.operator()
	require.NoError(t, q.KeepFinished(h.Ctx, time.Hour, kept))
	ids := h.enqueueBulk(q, func(int) []queue.EnqueueOption { return nil })
	o.changed(bulkJobs)(o.CancelAll(h.Ctx, ids...))
	h.AwaitKeys("q/jobs/r/r/", kept)
}
