package queue_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// manyJobs is more than CancelAll looks up one by one.
const manyJobs = 100

func (p *process) enqueueMany(value string, opts ...queue.EnqueueOption) []queue.ID {
	ids := make([]queue.ID, manyJobs)
	for i := range ids {
		ids[i] = p.enqueue(value, opts...)
	}
	return ids
}

func (r *rig) openWith(opts ...grpc.DialOption) *queue.Queue[string] {
	q, err := queue.Open[string](r.t.Context(), r.connect(opts...).client, "q")
	require.NoError(r.t, err)
	return q
}

func TestCancelAllReadsNoOtherPayloads(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		large := strings.Repeat("x", 100_000)
		p := r.open()
		p.enqueue(large)
		p.bury()
		p.enqueue(large)
		p.work(func(ctx context.Context, _ *queue.Job[string]) error {
			<-ctx.Done()
			return ctx.Err()
		}, queue.WithConcurrency(1))
		r.Elapse(3 * time.Second)
		require.NoError(t, p.Pause(t.Context()))
		p.enqueue(large)
		p.enqueue(large, queue.Delay(time.Hour))
		doomed := p.enqueueMany("doomed", queue.Delay(time.Hour))

		var traffic fixture.Traffic
		removed, err := r.openWith(traffic.Config().DialOptions...).CancelAll(t.Context(), append(doomed, "0000-00-gone")...)
		require.NoError(t, err)
		require.Equal(t, manyJobs, removed)
		require.Less(t, traffic.Bytes.Load(), int64(len(large)))
		st := p.stats()
		require.Equal(t, []int{1, 1, 1, 1}, []int{st.Ready, st.Delayed, st.Running, st.Dead})
	})
}

// The jobs get new keys after a listing: after the first, or after each.
func TestCancelAllFindsJobsThatMove(t *testing.T) {
	for name, moves := range map[string]int{"once": 1, "always": 10} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open()
				doomed := p.enqueueMany("doomed")
				listings := 0
				move := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
					err := invoke(ctx, method, req, reply, cc, opts...)
					read, ok := req.(*pb.RangeRequest)
					if !ok || !strings.HasSuffix(string(read.GetKey()), "/x/") {
						return err
					}
					listings++
					if listings <= moves {
						p.bury()
						_, err = p.Dead().Redrive(t.Context())
					}
					return err
				}
				removed, err := r.openWith(grpc.WithChainUnaryInterceptor(move)).CancelAll(t.Context(), doomed...)
				require.NoError(t, err)
				require.Equal(t, manyJobs, removed)
				require.Positive(t, listings)
				require.Less(t, listings, 10)
				st := p.stats()
				require.Zero(t, st.Ready+st.Delayed+st.Running+st.Dead)
			})
		})
	}
}
