package electiontest

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// Joining reads a few keys, however many candidates wait, and no call reads data that is stored beside the name. A
// restart finds its predecessor anywhere in the queue, and a priority holds.
func testCostOfJoining(t *testing.T, h *harness) {
	var read atomic.Int64
	c := h.NewClient(conformance.Intercept(func(_ context.Context, _, reply any, send func() error) error {
		err := send()
		read.Add(int64(proto.Size(reply.(proto.Message))))
		return err
	}))
	const data = 200_000
	for _, key := range []string{"job.orders/1", "job.queue", "job.zone"} {
		h.Put(key, string(make([]byte, data)))
	}
	first := h.campaign(election.New[string](c, "job"), "first")
	n := 1
	join := func(opts ...election.Option) *conformance.Task[*leadership] {
		e := election.New[string](c, "job", append(opts, election.WithSession(h.NewSession(c)))...)
		n++
		return conformance.Start(h.Env, func() (*leadership, error) { return e.Campaign(h.Ctx, "waiter") })
	}
	candidates := 400
	if bubble.Contains(t) {
		candidates = 150 // saves CPU time in the default run
	}
	for n < candidates {
		join(election.WithIdentity(fmt.Sprint(n)))
	}
	h.AwaitKeys("job/", n)
	each := read.Load() / int64(n)
	require.Less(t, each, int64(20*(100+len(h.Namespace))), "bytes that each candidate has read")
	before := read.Load()
	_, err := election.New[string](c, "job").Leader(h.Ctx)
	require.NoError(t, err)
	require.Less(t, read.Load()-before, int64(data))

	former := join(election.WithIdentity("last"), election.WithPriority(1))
	h.AwaitKeys("job/", n)
	restarted := join(election.WithIdentity("last"), election.WithPriority(1))
	require.Equal(t, election.ErrDeleted, h.lostReason(former.MustFail()))
	h.resign(first)
	restarted.MustSucceed()
}

// addCandidate stores the keys of a candidate that never acts, and returns its lease.
func (h *harness) addCandidate(record string) client.LeaseID {
	lease := h.NewSession(h.Client).ID()
	_, err := h.Client.Txn().Then(
		client.OpPut("job/"+lease.String(), nil, client.WithLease(lease)),
		client.OpPut("job.prio/"+lease.String(), []byte(record), client.WithLease(lease)),
	).Commit(h.Ctx)
	require.NoError(h.T, err)
	return lease
}

// addWaiters starts n candidates, and returns when the election has total.
func (h *harness) addWaiters(ctx context.Context, n, total int, opts ...election.Option) {
	for range n {
		e := election.New[string](h.Client, "job", append(opts, election.WithSession(h.NewSession(h.Client)))...)
		conformance.Start(h.Env, func() (*leadership, error) { return e.Campaign(ctx, "waiter") })
	}
	h.AwaitKeys("job/", total)
}

// The first candidate reads only a few records, and still finds the one that outranks it, wherever text would sort that.
func testPriorityAmongMany(_ *testing.T, h *harness) {
	const others = 8
	for _, c := range []struct {
		others, best int
		record       string // of the best, if it has the spelling of 0.8.0
	}{
		{others: 9, best: 10},
		{others: -9, best: -2},
		{others: -1, best: 0},
		{others: 9, record: `{"id":"a","priority":10}`},
		{others: 9, record: `{"priority":10}`},
	} {
		ctx, cancel := context.WithCancel(h.Ctx)
		first := h.campaign(h.node(), "first")
		h.addWaiters(ctx, others, others+1, election.WithPriority(c.others))
		if c.record != "" {
			for i := range others { // these sort before the best
				h.Put(fmt.Sprint("job.prio/", i+1), `{}`)
			}
			h.addCandidate(c.record)
		} else {
			h.addWaiters(ctx, 1, others+2, election.WithPriority(c.best))
		}
		best := newest(h.AwaitKeys("job/", others+2))
		h.resign(first)
		h.Await("job/", func(kvs []client.KV) bool { // all others have yielded
			return !slices.ContainsFunc(kvs, func(kv client.KV) bool { return kv.CreateRevision < best })
		})
		h.AwaitKeys("job/", others+1) // and have joined again
		cancel()
		_, err := h.Client.Delete(h.Ctx, "job", client.Prefix())
		require.NoError(h.T, err)
		h.nothingLeft()
	}
}

func newest(kvs []client.KV) (created client.Revision) {
	for _, kv := range kvs {
		created = max(created, kv.CreateRevision)
	}
	return created
}

// A restarted leader is named, and so leads although many outrank it. It finds the lowest of them, which preempts.
func testPreemptAmongMany(t *testing.T, h *harness) {
	h.campaign(h.node(election.WithIdentity("a")), "first start")
	h.addWaiters(h.Ctx, 1, 2, election.WithPriority(1), election.WithPreempt())
	h.addWaiters(h.Ctx, 8, 10, election.WithPriority(5))
	l := h.campaign(h.node(election.WithIdentity("a")), "second start")
	require.Equal(t, election.ErrPreempted, h.asked(l).Kind)
}

// A restart finds the record that 0.8.0 has written, also if that is not among the oldest.
func testRestartAfterOtherSpelling(_ *testing.T, h *harness) {
	for range 40 {
		h.addCandidate(`{}`)
	}
	former := h.addCandidate(`{"id":"a"}`)
	e := h.node(election.WithIdentity("a"))
	conformance.Start(h.Env, func() (*leadership, error) { return e.Campaign(h.Ctx, "restarted") })
	h.AwaitKeys("job/"+former.String(), 0)
}

// A restart finds a predecessor that had other options, also if the text of one priority begins with that of the other.
func testRestartWithOtherOptions(_ *testing.T, h *harness) {
	for _, c := range []struct{ former, restarted election.Option }{
		{election.WithPreempt(), election.WithPriority(0)},
		{election.WithPriority(0), election.WithPreempt()},
		{election.WithPriority(10), election.WithPriority(1)},
		{election.WithPriority(-10), election.WithPriority(-1)},
	} {
		h.campaign(h.node(election.WithIdentity("a"), c.former), "former")
		h.resign(h.campaign(h.node(election.WithIdentity("a"), c.restarted), "restarted"))
	}
}
