package batch_test

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// puts reports whether a transaction, or one nested in it, puts a key with a prefix.
func puts(txn *pb.TxnRequest, prefix string) bool {
	return slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool {
		return bytes.HasPrefix(op.GetRequestPut().GetKey(), []byte(namespace+prefix)) || puts(op.GetRequestTxn(), prefix)
	})
}

// clientBefore returns another client, which calls before ahead of each of its transactions.
func (r *rig) clientBefore(before func(*pb.TxnRequest)) *client.Client {
	intercept := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if txn, ok := req.(*pb.TxnRequest); ok {
			before(txn)
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	c, _ := r.member.ClientWith(client.Config{Namespace: namespace, DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)}})
	return c
}

// clientBeforePut is clientBefore for the first transaction that puts a key with a prefix.
func (r *rig) clientBeforePut(prefix string, before func()) *client.Client {
	before = sync.OnceFunc(before)
	return r.clientBefore(func(txn *pb.TxnRequest) {
		if puts(txn, prefix) {
			before()
		}
	})
}

func TestJobsShareTheirRequests(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var large, moves atomic.Int64
		c := r.clientBefore(func(txn *pb.TxnRequest) {
			if len(txn.GetSuccess()) > 54 {
				large.Add(1)
			}
			if puts(txn, "batch/albums/j/a/d/") {
				moves.Add(1)
			}
		})
		r.set = must(batch.Open[string](r.ctx, c, "albums"))
		r.q = must(queue.Open[int](r.ctx, c, "resize"))
		r.start("a", items(20*54)...)
		require.EqualValues(t, 1+20, large.Load(), "one read of keys, and one write for 54 jobs")

		stop := r.work(succeed)
		time.Sleep(10 * time.Second)
		stop()
		require.Equal(t, counts{succeeded: 20 * 54}, countsOf(must(r.set.Wait(r.ctx, "a"))))
		require.EqualValues(t, 7, moves.Load(), "one write for up to 384 successes of a page")
	})
}

// Guarantee of recipes/batch: Counted once.
func TestKnownKeysAfterNewOnesAreNotAddedAgain(t *testing.T) {
	for name, handler := range map[string]queue.Handler[int]{"pending": nil, "succeeded": succeed, "failed": discardFirst} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.startHalf("a", 1)
				r.run()
				if handler != nil {
					stop := r.work(handler)
					time.Sleep(time.Second)
					stop()
				}
				jobs := items(200)
				jobs[0], jobs[120] = jobs[120], jobs[0]
				require.NoError(t, r.create("a", "first data", jobs...))
				got := r.counts("a")
				require.Equal(t, 200, got.pending+got.succeeded+got.failed)
				require.Len(t, r.keys("q/resize/i/"), got.pending)
			})
		})
	}
}

// Guarantee of recipes/batch: Counted once.
func TestJobThatFailsDuringAnotherAddOfItIsNotAddedAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.run()
		c := r.clientBeforePut("batch/albums/j/a/p/", func() {
			r.startHalf("a", 1)
			stop := r.work(discardFirst)
			time.Sleep(time.Second)
			stop()
		})
		q := must(queue.Open[int](r.ctx, c, "resize"))
		fill := func(b *batch.Batch) error { return batch.AddAll(r.ctx, b, q, items(50)...) }
		require.NoError(t, must(batch.Open[string](r.ctx, c, "albums")).Create(r.ctx, "a", "first data", fill))
		require.Equal(t, counts{pending: 49, failed: 1}, r.counts("a"))
	})
}

func TestRaceForOneJobDelaysNoOtherOfItsGroup(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.start("a", items(10)...)
		r.work(succeed)
		time.Sleep(time.Second)
		c := r.clientBeforePut("batch/albums/j/a/d/", func() { // as another sweeper does
			const jobs = "batch/albums/j/a/"
			must(r.c.Txn().Then(client.OpDelete(jobs+"p/resize+3"), client.OpPut(jobs+"d/resize+3", nil)).Commit(r.ctx))
		})
		began := time.Now()
		status := must(must(batch.Open[string](r.ctx, c, "albums")).Wait(r.ctx, "a"))
		require.Equal(t, counts{succeeded: 10}, countsOf(status))
		require.Less(t, time.Since(began), 250*time.Millisecond, "one sweep")
	})
}

// The jobs are written as keys, because a queue would take several seconds to run them.
func TestLongPauseEndsWhenHalfOfTheJobsHaveEnded(t *testing.T) {
	const jobs = 6000 // for a pause of 600 ms
	inBubble(t, func(t *testing.T, r *rig) {
		r.start("a", items(1)...)
		putAll := func(first int, put func(id string) client.Op) {
			for from := first; from < jobs; from += 100 {
				txn := r.c.Txn()
				for i := from; i < from+100; i++ {
					txn.Then(put(strconv.Itoa(i)))
				}
				must(txn.Commit(r.ctx))
			}
		}
		putAll(0, func(id string) client.Op {
			return client.OpPut("batch/albums/j/a/p/resize+x"+id, []byte(`{"queue":"resize","key":"x`+id+`","job":"`+id+`"}`))
		})
		r.run()
		time.Sleep(100 * time.Millisecond)
		r.traffic.Keys.Store(0)
		time.Sleep(200 * time.Millisecond)
		require.Less(t, r.traffic.Keys.Load(), int64(100), "no sweep while no job ends")

		putAll(2000, func(id string) client.Op { return client.OpPut("q/resize/r/"+id, []byte("{}")) })
		time.Sleep(250 * time.Millisecond)
		require.Equal(t, counts{pending: 2001, succeeded: 4000}, r.counts("a"))
	})
}
