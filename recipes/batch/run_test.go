package batch_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const sweeperKey = "batch/albums/collector/holder"

// Guarantee of recipes/batch: Idle batches.
func TestIdleSetDoesNotPollForBatches(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var listings atomic.Int64
		r.set = r.openIntercepted(func(read *pb.RangeRequest) {
			if strings.HasPrefix(string(read.Key), namespace+"batch/albums/o/") {
				listings.Add(1)
			}
		})
		r.run()
		for _, id := range []string{"a", "b"} {
			time.Sleep(10 * time.Second)
			listings.Store(0)
			time.Sleep(time.Minute)
			require.Zero(t, listings.Load())

			r.start(id)
			ended := r.followUp()
			require.WithinDuration(t, ended.Started, ended.Ended, time.Second)
		}
	})
}

func TestStandbyRunDoesNotPollForTheSweeper(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		standby := r.set
		r.set = r.openIntercepted(func(*pb.RangeRequest) {})
		stopFirst := r.run()
		time.Sleep(time.Second)
		r.set = standby
		r.run()
		time.Sleep(10 * time.Second)
		r.traffic.Requests.Store(0)
		time.Sleep(time.Minute)
		require.Less(t, r.traffic.Requests.Load(), int64(20))

		first := must(r.c.GetOne(r.ctx, sweeperKey)).Lease
		stopFirst()
		time.Sleep(time.Second)
		require.NotEqual(t, first, must(r.c.GetOne(r.ctx, sweeperKey)).Lease)
	})
}

func TestSweeperWithAnErrorIsReplaced(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		lease := must(r.c.NewSession(r.ctx)).ID()
		must(r.c.Put(r.ctx, sweeperKey, []byte(`{"process":"other:1"}`), client.WithLease(lease)))
		r.run()
		r.start("a")
		time.Sleep(time.Minute)
		require.Empty(t, r.ended)

		must(r.c.Put(r.ctx, sweeperKey, []byte(`{"process":"other:1","error":"permission denied"}`), client.WithLease(lease)))
		time.Sleep(time.Second)
		require.Len(t, r.ended, 1)
		stats := must(r.set.Stats(r.ctx))
		require.NotEqual(t, "other:1", stats.Sweeper)
		require.Empty(t, stats.SweepError)
	})
}

func TestErrorOfAllSweepersDoesNotMoveTheirKey(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		must(r.c.Put(r.ctx, "batch/albums/o/a", []byte(`{"version":2}`)))
		r.run()
		r.run()
		time.Sleep(3 * time.Second)
		require.NotEmpty(t, must(r.set.Stats(r.ctx)).SweepError)
		before := r.revision()
		time.Sleep(2 * time.Minute)
		require.Equal(t, before, r.revision())
	})
}

func TestFollowUpTimeout(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		_, err := batch.Open[string](r.ctx, r.c, "albums", batch.WithFollowUpTimeout(-time.Second))
		require.ErrorIs(t, err, batch.ErrInvalid)

		r.open(batch.WithFollowUpTimeout(10 * time.Minute))
		causes := make(chan error, 1)
		slow := func(ctx context.Context, _ *queue.Job[batch.Ended[string]]) error {
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return nil
		}
		r.runWith(batch.FollowUp[string]{OnSuccess: slow, OnFailure: slow})
		r.start("a")
		time.Sleep(9 * time.Minute)
		require.Empty(t, causes)
		require.Empty(t, r.log.String())
		require.ErrorIs(t, <-causes, queue.ErrTimeout)
	})
}
