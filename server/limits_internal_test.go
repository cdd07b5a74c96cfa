package server

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// The budget has room for one response with all of the 3 MB.
func TestResponseBudget(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const keys = 30
		ctx := boundedContext(t)
		members := threeMembers(t, func(_ int, cfg *Config) { cfg.Limits.ResponseBytes = 8 << 20 })
		m := members[0]
		for i := range keys {
			require.NoError(t, putOn(ctx, m, fmt.Sprintf("r/%02d", i), strings.Repeat("x", 100_000)))
		}
		kv := pb.NewKVClient(connectTo(t, m))
		all := &pb.RangeRequest{Key: []byte("r/"), RangeEnd: []byte("r0")}
		put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("written")}}}
		requireRefused := func(t *testing.T, err error) {
			require.Equal(t, codes.ResourceExhausted, status.Code(err), "%v", err)
			require.ErrorContains(t, err, "RangeStream")
		}

		// Readers take turns.
		readInTurns(t, ctx, m, kv, all, keys)

		// A read that can never fit is refused.
		_, err := kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{rangeOp(all), rangeOp(all)}})
		requireRefused(t, err)

		// So is a write, before it is applied.
		_, err = kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{put, rangeOp(all), rangeOp(all)}})
		requireRefused(t, err)
		require.Nil(t, m.store.View().Get("written"))

		// JSON counts more.
		for body, want := range map[string]int{`,"limit":10}`: http.StatusOK, `}`: http.StatusTooManyRequests} {
			resp, err := HTTPClient().Post("http://"+m.listeners.client[0].Addr().String()+"/v3/kv/range", "", strings.NewReader(`{"key":"ci8=","range_end":"cjA="`+body))
			require.NoError(t, err)
			_, err = io.Copy(io.Discard, resp.Body)
			require.NoError(t, err)
			require.NoError(t, resp.Body.Close())
			require.Equal(t, want, resp.StatusCode)
		}

		// A write whose response is dropped is applied everywhere.
		ops := []*pb.RequestOp{put}
		for range 100 {
			ops = append(ops, rangeOp(&pb.RangeRequest{Key: []byte("r/00")}))
		}
		_, err = kv.Txn(ctx, &pb.TxnRequest{Success: ops})
		require.Equal(t, codes.Unknown, status.Code(err))
		require.ErrorContains(t, err, "the write was applied")
		for _, each := range members {
			view, err := each.backend.Read(ctx)
			require.NoError(t, err)
			require.NotNil(t, view.Get("written"))
		}

		// A client that leaves without reading returns its share.
		leaveUnread(ctx, t, m, kv, all)

		// Nothing is leaked.
		deleted, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: all.Key, RangeEnd: all.RangeEnd, PrevKv: true})
		require.NoError(t, err)
		require.Len(t, deleted.PrevKvs, keys)
		requireNothingHeld(t, m)
	})
}

// readInTurns reads everything in each way that a response takes, all at once.
func readInTurns(t *testing.T, ctx context.Context, m *server, kv pb.KVClient, all *pb.RangeRequest, keys int) {
	past := &pb.RangeRequest{Key: all.Key, RangeEnd: all.RangeEnd, Revision: m.store.Revision()}
	var wg sync.WaitGroup
	for range 3 {
		for _, r := range []*pb.RangeRequest{all, past} {
			wg.Go(func() {
				got, err := kv.Range(ctx, r)
				assert.NoError(t, err)
				assert.Len(t, got.GetKvs(), keys)
			})
		}
		wg.Go(func() {
			_, err := m.Client().Get(ctx, "r/00") // on a pipe
			assert.NoError(t, err)
		})
	}
	wg.Wait()
}

// leaveUnread has a response stuck behind flow control when its connection breaks.
func leaveUnread(ctx context.Context, t *testing.T, m *server, kv pb.KVClient, all *pb.RangeRequest) {
	conn := Connect(t, m.listeners.client[0].Addr().String(), grpc.WithStaticStreamWindowSize(64<<10))
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, pb.KV_Range_FullMethodName)
	require.NoError(t, err)
	require.NoError(t, stream.SendMsg(all))
	_, err = stream.Header() // the response is encoded by now
	require.NoError(t, err)
	require.Greater(t, m.api.budget.Stats().CallBytes, int64(4<<20))
	require.NoError(t, conn.Close())
	_, err = kv.Range(ctx, all) // waits for that memory
	require.NoError(t, err)
}

// requireNothingHeld waits until no call holds memory or work. The last response may arrive before its memory is returned.
func requireNothingHeld(t *testing.T, m *server) {
	until(boundedContext(t), t, "the budget is unused", func() bool {
		stats := m.api.budget.Stats()
		return stats.CallBytes == 0 && stats.Work == 0
	})
}

func TestConnectionsAndOverflowFitTheFileLimit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ wanted, files, connections, overflow int }{
		{20_000, 1 << 20, 20_000, 1024},
		{20_000, 16_384, 15_648, 512},
		{20_000, 1024, 768, 32},
		{60, 1024, 60, 740},
		{60, 100, 1, 32},
	} {
		connections, overflow := fitFiles(c.wanted, c.files)
		require.Equal(t, []int{c.connections, c.overflow}, []int{connections, overflow}, "%+v", c)
	}
}
