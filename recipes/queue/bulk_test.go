package queue_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// beforeMoves calls f before each transaction that writes a job with a due time.
func beforeMoves(f func()) grpc.DialOption {
	var moves func(*pb.RequestOp) bool
	moves = func(op *pb.RequestOp) bool {
		return strings.Contains(string(op.GetRequestPut().GetKey()), "/t/") || slices.ContainsFunc(op.GetRequestTxn().GetSuccess(), moves)
	}
	return grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if txn, ok := req.(*pb.TxnRequest); ok && slices.ContainsFunc(txn.GetSuccess(), moves) {
				f()
			}
			return invoke(ctx, method, req, reply, cc, opts...)
		})
}

func TestRescheduleOfManySkipsJobsThatChangeBeforeItsWrite(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		ids := p.enqueueMany("job")
		interfered := false
		q := r.openWith(beforeMoves(func() {
			if interfered {
				return
			}
			interfered = true
			p.work(func(ctx context.Context, _ *queue.Job[string]) error {
				<-ctx.Done()
				return ctx.Err()
			}, queue.WithConcurrency(1))
			r.Elapse(3 * time.Second)
		}))
		n, err := q.RescheduleAll(t.Context(), time.Now().Add(time.Hour), ids...)
		require.NoError(t, err)
		require.Equal(t, manyJobs-1, n)
		st := p.stats()
		require.Equal(t, []int{0, manyJobs - 1, 1}, []int{st.Ready, st.Delayed, st.Running})
	})
}

func TestRedriveSkipsALetterThatGoesBeforeItsWrite(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		ids := p.enqueueMany("job")
		p.bury()
		writes := 0
		q := r.openWith(beforeMoves(func() {
			writes++
			require.NoError(t, p.Cancel(t.Context(), ids[7]))
		}))
		n, err := q.Dead().Redrive(t.Context(), ids...)
		require.NoError(t, err)
		require.Equal(t, manyJobs-1, n)
		require.Equal(t, 1, writes)
	})
}

func TestRescheduleOfManyOutlastsTheRequestTimeout(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.open().enqueueMany("job")
		r.open().enqueueMany("job")
		timeout := r.connect().client.RequestTimeout()
		q := r.openWith(beforeMoves(func() { r.Elapse(timeout / 2) }))
		began := time.Now()
		n, err := q.RescheduleMatching(t.Context(), began.Add(time.Hour), queue.Filter{})
		require.NoError(t, err)
		require.Equal(t, 2*manyJobs, n)
		require.Greater(t, time.Since(began), timeout)
	})
}

func TestShortIDsAreResolvedInOneListing(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ids := r.open().enqueueMany("job")[:10]
		var shorts []string
		for _, id := range ids {
			shorts = append(shorts, id.Short())
		}
		var traffic fixture.Traffic
		resolved, err := r.openWith(traffic.Config().DialOptions...).ResolveAll(t.Context(), shorts...)
		require.NoError(t, err)
		require.Equal(t, ids, resolved)
		require.Less(t, traffic.Keys.Load(), int64(2*manyJobs))
	})
}

func TestGetAllAgreesWithGetInOneListing(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 10)
		ids := []queue.ID{p.enqueue("dead")}
		p.bury()
		ids = append(ids, p.enqueue("running"))
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			if err := j.SetProgress(7); err != nil {
				return err
			}
			<-ctx.Done()
			return ctx.Err()
		}, queue.WithConcurrency(1))
		r.Elapse(10 * time.Second)
		require.NoError(t, p.Pause(t.Context()))
		ids = slices.Concat(ids, p.cancelSome(1), p.pack("a", "b", "c")[1:], p.enqueueMany("delayed", queue.Delay(time.Hour)), ids)

		var traffic fixture.Traffic
		q := r.openWith(traffic.Config().DialOptions...)
		infos, err := q.GetAll(t.Context(), ids...)
		require.NoError(t, err)
		require.Less(t, traffic.Requests.Load(), int64(manyJobs/3))
		require.Len(t, infos, len(ids))
		require.Equal(t, "7", string(infos[1].Progress))
		for i, id := range ids {
			require.Equal(t, p.get(id), infos[i])
		}
		_, err = q.GetAll(t.Context(), append(ids, "0000-00-gone")...)
		require.ErrorIs(t, err, queue.ErrNotFound)
		require.ErrorContains(t, err, "0000-00-gone")
	})
}
