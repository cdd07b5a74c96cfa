package queue_test

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const successKey = "q/q/" + schema.SuccessKey

// consumeFunc passes the jobs of a queue to h until ctx ends, or the worker does.
type consumeFunc func(ctx context.Context, q *queue.Queue[string], h queue.Handler[string])

var waysToConsume = map[string]consumeFunc{
	"Run": func(ctx context.Context, q *queue.Queue[string], h queue.Handler[string]) { _ = q.Run(ctx, h) },
	"Jobs": func(ctx context.Context, q *queue.Queue[string], h queue.Handler[string]) {
		for d, err := range q.Jobs(ctx) {
			if err == nil {
				_ = d.Finish(ctx, h(d.Context(), &d.Job))
			}
		}
	},
	"Receive": func(ctx context.Context, q *queue.Queue[string], h queue.Handler[string]) {
		for {
			got, release, err := q.Receive(ctx, 1, queue.WithDrainTimeout(time.Minute))
			if err != nil {
				return
			}
			_ = got[0].Finish(ctx, h(got[0].Context(), &got[0].Job))
			release()
		}
	},
}

// consume runs a way to consume until stop is called or the test ends.
func (p *process) consume(way consumeFunc, h queue.Handler[string]) (stop func()) {
	return p.rig.background(func(ctx context.Context) error {
		way(ctx, p.Queue, h)
		return nil
	})
}

func (p *process) storedSuccess() client.KV {
	kv, err := p.client.GetOne(p.rig.t.Context(), successKey)
	require.NoError(p.rig.t, err)
	return kv
}

// succeedTwice lets the process's worker store one success, and then have another that is not due to be stored.
func (p *process) succeedTwice() {
	p.rig.Elapse(time.Minute)
	for range 2 {
		p.enqueue("quick")
		p.rig.Elapse(5 * time.Second)
	}
}

func succeed(context.Context, *queue.Job[string]) error { return nil }

func TestWorkerThatStopsStoresItsLastSuccess(t *testing.T) {
	ends := map[string]func(p *process, session *client.Session, stop func()){
		"context": func(_ *process, _ *client.Session, stop func()) { stop() },
		"drain": func(p *process, _ *client.Session, stop func()) {
			p.enqueue("slow")
			p.rig.Elapse(time.Second)
			stop()
		},
		"Close": func(p *process, _ *client.Session, _ func()) { _ = p.client.Close() },
		"Close with a hanging handler": func(p *process, _ *client.Session, _ func()) {
			p.enqueue("hanging")
			p.rig.Elapse(time.Second)
			_ = p.client.Close()
		},
		"closed session": func(p *process, session *client.Session, stop func()) {
			require.NoError(p.rig.t, session.Close(p.rig.t.Context()))
			p.rig.Elapse(time.Second)
			stop()
		},
	}
	for wayName, way := range waysToConsume {
		for endName, end := range testrun.Sample(ends, "context", "Close") {
			t.Run(wayName+"/"+endName, func(t *testing.T) {
				withRig(t, func(t *testing.T, r *rig) {
					p := r.connect()
					session, err := p.client.NewSession(t.Context())
					require.NoError(t, err)
					p.Queue, err = queue.Open[string](t.Context(), p.client, "q", queue.WithSession(session))
					require.NoError(t, err)
					var last atomic.Int64
					stop := p.consume(way, func(_ context.Context, j *queue.Job[string]) error {
						switch j.Value {
						case "slow":
							bubble.Sleep(2 * time.Second)
						case "hanging":
							<-t.Context().Done()
						}
						last.Store(time.Now().UnixMilli())
						return nil
					})
					p.succeedTwice()
					end(p, session, stop)
					stored := store.ParseSuccess(r.open().storedSuccess().Value)
					require.WithinDuration(t, time.UnixMilli(last.Load()), stored, 100*time.Millisecond)
				})
			})
		}
	}
}

func TestLastSuccessCostsNoWriteOfItsOwn(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		p.enqueue("x")
		got, release, err := p.Receive(t.Context(), 1)
		require.NoError(t, err)
		workers, err := p.client.Get(t.Context(), "q/q/"+schema.WorkerKey(""), client.Prefix())
		require.NoError(t, err)
		require.Len(t, workers.KVs, 1)
		require.NoError(t, got[0].Ack(t.Context()))
		release()

		stored := p.storedSuccess()
		for at, want := range map[client.Revision]int{stored.ModRevision - 1: 1, stored.ModRevision: 0} {
			res, err := p.client.Get(t.Context(), workers.KVs[0].Key, client.AtRevision(at))
			require.NoError(t, err)
			require.Len(t, res.KVs, want, "one transaction stores the success and deletes the worker key")
		}

		stop := p.work(succeed)
		r.Elapse(time.Minute)
		stop()
		require.Equal(t, stored, p.storedSuccess(), "a worker without a new success stores none")
	})
}

// openWithFault opens the queue with a client whose requests fail if fault returns an error.
func (r *rig) openWithFault(fault func(ctx context.Context, req any) error) *process {
	p := r.connect(grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if err := fault(ctx, req); err != nil {
				return err
			}
			return invoke(ctx, method, req, reply, cc, opts...)
		}))
	var err error
	p.Queue, err = queue.Open[string](r.t.Context(), p.client, "q")
	require.NoError(r.t, err)
	return p
}

func storesSuccess(req any) bool {
	txn, _ := req.(*pb.TxnRequest)
	puts := func(op *pb.RequestOp) bool { return string(op.GetRequestPut().GetKey()) == successKey }
	raises := func(op *pb.RequestOp) bool { return slices.ContainsFunc(op.GetRequestTxn().GetFailure(), puts) }
	return slices.ContainsFunc(txn.GetSuccess(), puts) || slices.ContainsFunc(txn.GetSuccess(), raises)
}

func TestWorkerThatStopsKeepsALaterSuccess(t *testing.T) {
	for _, losesSession := range []bool{false, true} {
		withRig(t, func(t *testing.T, r *rig) {
			p := r.openWithFault(func(context.Context, any) error { return nil })
			stop := p.work(succeed)
			p.succeedTwice()
			later := strconv.AppendInt(nil, time.Now().UnixMilli(), 10)
			_, err := p.client.Put(t.Context(), successKey, later)
			require.NoError(t, err)
			if losesSession {
				session, err := p.client.Session(t.Context())
				require.NoError(t, err)
				require.NoError(t, p.client.Revoke(t.Context(), session.ID()))
				<-session.Context().Done()
			}
			stop()
			require.Equal(t, later, p.storedSuccess().Value, "loses its session: %v", losesSession)
		})
	}
}

func TestWorkerLeavesIfItsLastSuccessIsRefused(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.openWithFault(func(_ context.Context, req any) error {
			if storesSuccess(req) {
				return rpctypes.ErrGRPCNoSpace
			}
			return nil
		})
		stop := p.work(succeed)
		p.succeedTwice()
		stop()
		require.Empty(t, p.stats().Workers)
	})
}

func TestUnstoredSuccessDoesNotDelayAStopInAnOutage(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it starts a member for each measurement")
	// timeToStop returns how long a worker takes to stop, so long after an outage has begun. The outage "silent" affects
	// only the worker's last requests, so the client does not notice it.
	timeToStop := func(t *testing.T, outage string, after time.Duration, closes, unstored bool) (took time.Duration) {
		withRig(t, func(t *testing.T, r *rig) {
			var silent atomic.Bool
			p := r.openWithFault(func(ctx context.Context, req any) error {
				_, deletes := req.(*pb.DeleteRangeRequest)
				isLast := deletes || storesSuccess(req)
				if !silent.Load() || !isLast {
					return nil
				}
				<-ctx.Done()
				return status.FromContextError(ctx.Err()).Err()
			})
			stop := p.consume(waysToConsume["Run"], succeed)
			if unstored {
				p.succeedTwice()
			} else {
				r.Elapse(70 * time.Second)
			}
			if outage == "silent" {
				silent.Store(true)
			} else {
				p.cut(time.Hour)
			}
			r.Elapse(after)
			began := time.Now()
			if closes {
				assert.NoError(t, p.client.Close())
			}
			stop()
			took = time.Since(began)
		})
		return took
	}
	for outage, after := range map[string]time.Duration{"silent": 0, "cut": 12 * time.Second} {
		for _, closes := range []bool{false, true} {
			without := timeToStop(t, outage, after, closes, false)
			with := timeToStop(t, outage, after, closes, true)
			allowed := 500 * time.Millisecond
			if closes && outage == "silent" {
				allowed += time.Second // Close waits that long for the write
			}
			assert.Less(t, with, without+allowed, "%s, Close: %v", outage, closes)
		}
	}
}
