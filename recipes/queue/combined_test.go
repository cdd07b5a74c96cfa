package queue_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func requestOf(caller string, number uint64) combined.Request {
	return combined.Request{Caller: caller, Number: number}
}

func (p *process) tryCombined(caller string, number uint64, values ...string) ([]queue.ID, error) {
	return fixture.EnqueueCombined(p.rig.t.Context(), p.Queue, requestOf(caller, number), values...)
}

func (p *process) combine(caller string, number uint64, values ...string) []queue.ID {
	ids, err := p.tryCombined(caller, number, values...)
	require.NoError(p.rig.t, err)
	return ids
}

// tryAgain repeats the first job of a request.
func (p *process) tryAgain(caller string, number uint64, opts ...queue.EnqueueOption) (id queue.ID, found bool, err error) {
	return fixture.RetryCombined(p.rig.t.Context(), p.Queue, combined.Job{Request: requestOf(caller, number)}, "again", opts...)
}

// again is tryAgain that must succeed.
func (p *process) again(caller string, number uint64, wantFound bool) queue.ID {
	id, found, err := p.tryAgain(caller, number)
	require.NoError(p.rig.t, err)
	require.Equal(p.rig.t, wantFound, found)
	return id
}

func (p *process) callerKeys() []client.KV {
	res, err := p.client.Get(p.rig.t.Context(), "q/q/p/caller/", client.Prefix())
	require.NoError(p.rig.t, err)
	return res.KVs
}

// openWithBatchHook opens the queue on a client that calls hook before each transaction with items, counted from 1. If hook
// returns false, the connection breaks instead. send delivers a copy of the transaction, at any time.
func (r *rig) openWithBatchHook(hook func(n int, send func()) bool) *process {
	putsItem := func(op *pb.RequestOp) bool { return strings.HasPrefix(string(op.GetRequestPut().GetKey()), "q/q/i/") }
	p := r.connect(grpc.WithUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if txn, _ := req.(*pb.TxnRequest); hasOp(txn, putsItem) {
			held := proto.Clone(txn)
			send := func() { assert.NoError(r.t, invoke(context.WithoutCancel(ctx), method, held, new(pb.TxnResponse), cc)) }
			if !hook(r.add("batches", 1), send) {
				return conformance.BrokenConnection(opts)
			}
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}))
	var err error
	p.Queue, err = queue.Open[string](r.t.Context(), p.client, "q")
	require.NoError(r.t, err)
	return p
}

// behindOneBatch starts the calls in order while a plain job is in flight, and waits for them.
func (r *rig) behindOneBatch(calls ...func(*process)) *process {
	gate := make(chan struct{})
	p := r.openWithBatchHook(func(int, func()) bool {
		<-gate
		return true
	})
	var wg sync.WaitGroup
	wg.Go(func() { assert.NoError(r.t, errorOf(p.Enqueue(r.t.Context(), "first"))) })
	r.Elapse(100 * time.Millisecond)
	for _, call := range calls {
		wg.Go(func() { call(p) })
		synctest.Wait()
	}
	close(gate)
	wg.Wait()
	return p
}

// expectCombined returns a call that makes a request of so many jobs.
func expectCombined(want error, caller string, number uint64, jobs int) func(*process) {
	return func(p *process) {
		assert.ErrorIs(p.rig.t, errorOf(p.tryCombined(caller, number, make([]string, jobs)...)), want, "%s %d", caller, number)
	}
}

func TestCombinedRequestsShareATransaction(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		plain := func(p *process) { assert.NoError(t, errorOf(p.Enqueue(t.Context(), "plain"))) }
		p := r.behindOneBatch(expectCombined(nil, "a", 1, 8), plain, expectCombined(nil, "b", 1, 1))
		require.Equal(t, 2, r.count("batches"))
		require.Equal(t, 11, p.stats().Ready)
		require.Len(t, p.callerKeys(), 2)
	})
}

func TestCallersKeysCountTowardsATransactionsLimit(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		var calls []func(*process)
		for i := range 100 {
			calls = append(calls, expectCombined(nil, fmt.Sprint(i), 1, 1))
		}
		require.Equal(t, 101, r.behindOneBatch(calls...).stats().Ready)
		require.Equal(t, 4, r.count("batches"))
	})
}

func TestRequestOutOfTurnFailsNoOther(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		other := r.open()
		other.again("void", 3, false)
		other.combine("applied", 1, "")
		p := r.behindOneBatch(
			func(p *process) { assert.NoError(t, errorOf(p.Enqueue(t.Context(), "plain"))) },
			expectCombined(combined.ErrOutOfTurn, "void", 2, 2),
			expectCombined(nil, "twice", 1, 2),
			expectCombined(combined.ErrOutOfTurn, "applied", 1, 2),
			expectCombined(nil, "without a key", 7, 2),
			expectCombined(combined.ErrOutOfTurn, "twice", 1, 2),
			expectCombined(combined.ErrOutOfTurn, "void", 3, 2),
			expectCombined(nil, "void", 4, 2),
		)
		require.Equal(t, 10, p.stats().Ready)
	})
}

func TestCombinedJobsKeepTheirOptions(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithPriorities(8))
		items := make([]queue.Item[string], combined.JobsMax)
		for i := range items {
			name := fmt.Sprintf("%0128d", i)
			items[i] = queue.Item[string]{Value: name, Opts: []queue.EnqueueOption{
				[]queue.EnqueueOption{queue.Group(name), queue.Tenant(name)}[i%2],
				[]queue.EnqueueOption{queue.Delay(0), queue.Delay(time.Hour), queue.At(time.Now().Add(time.Hour))}[i%3],
				queue.Priority(i % 8), queue.Attempts(i + 1), queue.KeepResult(time.Hour), queue.Header("h", strings.Repeat("x", 15<<10)),
			}}
		}
		ids, err := p.EnqueueBatch(combined.WithRequest(t.Context(), requestOf("a", 1)), items...)
		require.NoError(t, err)
		for i, id := range ids {
			info := p.get(id)
			require.Equal(t, items[i].Value, info.Group+info.Tenant)
			require.Equal(t, i%8, info.Priority)
			require.Equal(t, i%3 > 0, info.State == queue.Delayed)
			again, _, err := fixture.RetryCombined(t.Context(), p.Queue, combined.Job{Request: requestOf("a", 1), Index: uint64(i)}, "")
			require.NoError(t, err)
			require.Equal(t, id, again)
		}
	})
}

func TestRefusedCombinedRequestStoresNothing(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithMaxLength(2))
		ctx := combined.WithRequest(t.Context(), requestOf("a", 1))
		var plain queue.Item[string]
		large := queue.Item[string]{Value: strings.Repeat("x", 600<<10)}
		require.ErrorIs(t, errorOf(p.EnqueueBatch(ctx, large, large)), queue.ErrTooLarge)
		require.ErrorIs(t, errorOf(p.EnqueueBatch(ctx, plain, plain, plain)), queue.ErrFull)
		for _, bad := range []queue.EnqueueOption{queue.Priority(1), queue.Unique("k")} {
			require.ErrorIs(t, errorOf(p.EnqueueBatch(ctx, plain, queue.Item[string]{Opts: []queue.EnqueueOption{bad}})), queue.ErrOption)
		}
		_, _, err := p.tryAgain("a", 1, queue.Priority(1))
		require.ErrorIs(t, err, queue.ErrOption)
		require.Zero(t, p.stats().Ready)
		require.Empty(t, p.callerKeys())
	})
}

func TestCombinedJobIsFoundInAFullQueue(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithMaxLength(1))
		id := p.combine("a", 1, "")[0]
		require.Equal(t, id, p.again("a", 1, true))
		_, _, err := p.tryAgain("b", 1)
		require.ErrorIs(t, err, queue.ErrFull)
		require.Equal(t, []int{3, 1, 1, 1}, []int{r.count("send"), r.count("send ok"), r.count("send duplicate"), r.count("send busy")})

		require.NoError(t, p.Cancel(t.Context(), id))
		require.ErrorIs(t, errorOf(r.open().tryCombined("b", 1, "late")), combined.ErrOutOfTurn, "ErrFull has said that nothing is added")
	})
}

func TestRefusedProducersDoNotFillTheStoreWithVoidRequests(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		require.NoError(t, p.client.SetQuota(t.Context(), "q/", 4<<20))
		r.Elapse(11 * time.Second) // producers notice the quota
		id := p.combine("a", 1, "")[0]
		alone := p.again("b", 1, false)
		for size := 256 << 10; size > 0; {
			if _, err := p.Enqueue(t.Context(), strings.Repeat("x", size)); err != nil {
				require.ErrorIs(t, err, client.ErrNoSpace)
				size /= 8
			}
		}
		require.ErrorIs(t, errorOf(p.tryCombined("c", 1, "xxxx")), client.ErrNoSpace)
		_, _, err := p.tryAgain("c", 1)
		require.ErrorIs(t, err, client.ErrNoSpace)
		require.Len(t, p.callerKeys(), 2)
		require.Equal(t, id, p.again("a", 1, true))
		require.Equal(t, alone, p.again("b", 1, true))
	})
}

func TestCallersKeyExpiresAndGoesWithItsQueue(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		p.combine("a", 1, "")
		r.Elapse(59 * time.Second) // the lease is still shared
		p.combine("a", 2, "")
		r.Elapse(combined.Window)
		require.Len(t, p.callerKeys(), 1)
		r.Elapse(2 * time.Minute)
		require.Empty(t, p.callerKeys())

		p.combine("a", 3, "")
		require.NoError(t, queue.Delete(t.Context(), p.client, "q"))
		require.Empty(t, p.callerKeys())
		id := p.combine("a", 4, "")[0]
		require.Equal(t, id, p.again("a", 4, true))

		require.NoError(t, queue.Delete(t.Context(), p.client, "q"))
		p.again("a", 4, false)
		require.Equal(t, 1, p.stats().Ready)
	})
}

func TestUnsupportedCallersKeyIsNotGuessed(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		p.combine("a", 1, "")
		require.NoError(t, errorOf(p.client.Put(t.Context(), p.callerKeys()[0].Key, []byte("other"))))
		_, _, err := p.tryAgain("a", 1)
		require.ErrorIs(t, err, queue.ErrMismatch)
		require.ErrorIs(t, errorOf(p.tryCombined("a", 2, "")), combined.ErrOutOfTurn)
		require.Equal(t, 1, p.stats().Ready)
	})
}

// The first copy of the batch is late, and the second fails because the caller has no key. Then the key appears, so the
// condition of the first holds again.
func TestLateCopyOfARefusedCombinedBatchIsNotApplied(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		other := r.open()
		var late func()
		p := r.openWithBatchHook(func(n int, send func()) bool {
			switch n {
			case 1:
				late = send
				return false
			case 3:
				other.again("a", 1, false)
				late()
			}
			return true
		})
		id := p.combine("a", 2, "second")[0]
		require.Equal(t, `"second"`, string(p.get(id).Payload))
		require.Equal(t, 2, p.stats().Ready)
	})
}

func TestRequestIsSettledAgainInARecreatedQueue(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		other := r.open()
		var id queue.ID
		p := r.openWithBatchHook(func(n int, _ func()) bool {
			if n == 1 { // the deletion takes the void request with it
				require.NoError(t, queue.Delete(t.Context(), other.client, "q"))
				id = other.combine("a", 1, "late")[0]
			}
			return true
		})
		found := p.again("a", 1, true)
		require.Equal(t, id, found)
		require.Equal(t, 1, p.stats().Ready)
	})
}
