package queue_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// watchSpy reports the start revision of each watch of a stream.
type watchSpy struct {
	grpc.ClientStream
	report func(start int64)
}

func (s watchSpy) SendMsg(m any) error {
	if request, ok := m.(*pb.WatchRequest); ok && request.GetCreateRequest().GetStartRevision() > 0 {
		s.report(request.GetCreateRequest().GetStartRevision())
	}
	return s.ClientStream.SendMsg(m)
}

// A watch from an old revision makes the member read all that the cluster has written since, and delays the client's other watches.
func TestFirstTenantOfAnIdleQueueReplaysNoHistory(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		var idleUntil atomic.Int64
		report := func(start int64) {
			if until := idleUntil.Load(); until > 0 {
				r.add("old: "+strconv.FormatBool(start <= until), 1)
			}
		}
		spy := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer,
			opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			stream, err := open(ctx, desc, conn, method, opts...)
			return watchSpy{stream, report}, err
		}
		worker := r.connect(grpc.WithChainStreamInterceptor(spy))
		var err error
		worker.Queue, err = queue.Open[string](t.Context(), worker.client, "q")
		require.NoError(t, err)
		worker.work(func(context.Context, *queue.Job[string]) error {
			r.add("done", 1)
			return nil
		})
		r.Elapse(time.Minute)

		producer := r.open()
		for range 10 {
			put, err := producer.client.Put(t.Context(), "elsewhere", nil)
			require.NoError(t, err)
			idleUntil.Store(int64(put.Revision))
		}
		producer.enqueue("a", queue.Tenant("acme"))
		r.Elapse(time.Second)
		require.Equal(t, 1, r.count("done"))
		require.Positive(t, r.count("old: false"))
		require.Zero(t, r.count("old: true"))
	})
}
